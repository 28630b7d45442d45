"""A round waits until the hub is idle: not before, and not for ever."""

from __future__ import annotations

import gevent
import pytest
from gevent import socket

from anchor.node.batching import idle_flush
from anchor.node.batching.idle_flush import MAX_WAIT_SECONDS, IdleFlushPolicy
from anchor.replica.batch_policy import ImmediatePolicy


class Owner:
    """Has a pace, and begins a round when that lets it."""

    def __init__(self) -> None:
        self.waiting = 0
        self.rounds: list[int] = []
        self.pace = IdleFlushPolicy(ImmediatePolicy(), self.request_vote)

    def request_vote(self) -> None:
        """Begin if that is due."""
        if self.waiting and self.pace.may_begin(self.waiting):
            self.rounds.append(self.waiting)
            self.waiting = 0

    def add(self, count: int = 1) -> None:
        """So many more wait."""
        self.waiting += count
        self.request_vote()


@pytest.fixture
def owner() -> Owner:
    """Return one for whom nobody waits."""
    return Owner()


def test_what_has_arrived_already_belongs_to_the_round(monkeypatch: pytest.MonkeyPatch) -> None:
    """Whoever is looked at in the same turn of the hub, or in the next."""
    monkeypatch.setattr(idle_flush, "MAX_WAIT_SECONDS", 60.0)  # however slow this machine is now
    owner = Owner()
    near, far = socket.socketpair()

    def serve() -> None:
        while near.recv(1):
            owner.add()

    server = gevent.spawn(serve)
    gevent.sleep(0)
    owner.add(2)
    for _ in range(5):
        far.send(b"x")
        gevent.sleep(0)
    assert owner.rounds == []
    gevent.idle()
    gevent.idle()
    assert owner.rounds == [7]
    far.close()
    server.join(1)
    near.close()


def test_who_is_alone_does_not_wait(owner: Owner) -> None:
    """Nobody else was expected."""
    owner.add()
    assert owner.rounds == [1]


def test_a_hub_that_is_never_idle_holds_nothing_up_for_ever(owner: Owner) -> None:
    """Nobody has to come for it either."""
    near, far = socket.socketpair()
    far.send(b"unread")  # each turn of the hub finds it
    turns: list[None] = []
    watcher = gevent.get_hub().loop.io(near.fileno(), 1)
    watcher.start(lambda: turns.append(None))
    with gevent.Timeout(5):
        for count in (2, 3):
            owner.add(count)
            turns.clear()
            while owner.waiting:
                gevent.sleep(MAX_WAIT_SECONDS / 10)
            assert len(turns) > 10
    assert owner.rounds == [2, 3]
    watcher.stop()
    watcher.close()
    near.close()
    far.close()


def test_another_pace_is_asked_first() -> None:
    """Idle or not, that has its reasons."""

    class Never(ImmediatePolicy):
        ended: tuple[int, int] = (0, 0)

        def may_begin(self, waiting: int) -> bool:  # noqa: ARG002 - as above
            return False

        def round_ended(self, completed: int, waiting: int) -> None:
            self.ended = (completed, waiting)

    never = Never()
    asked: list[None] = []
    pace = IdleFlushPolicy(never, lambda: asked.append(None))
    assert not pace.may_begin(5)
    gevent.idle()
    gevent.idle()
    assert not asked
    pace.round_ended(2, 3)
    assert never.ended == (2, 3)
