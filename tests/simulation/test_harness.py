"""Who watches the watchers: each check of the simulation finds what it is for, put in on purpose.

The checkers of the core have tests of their own, in ``tests/raft``.
"""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING

import pytest

from anchor.fsm import CloseSession, KeyValue, Result, StateMachine, encode_command
from anchor.node.watch.fan_out import Watches
from tests.simulation.network import Network
from tests.simulation.node import Node
from tests.simulation.operators import Nobody
from tests.simulation.requests import Once
from tests.simulation.simulation import SimulationFailed
from tests.simulation.story import told

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.fsm import Change
    from anchor.node.watch.fan_out import Scope
    from anchor.replica.writes import Pending
    from tests.simulation.story import Story


@contextmanager
def found(claim: str, watchers: int = 0) -> Iterator[Story]:
    """Expect that a story ends because this is not so."""
    with pytest.raises(SimulationFailed) as caught, told(watchers=watchers) as story:
        yield story
    assert caught.value.claim == claim


def test_a_state_that_is_not_like_the_others_is_found() -> None:
    """By the next digest that depends on it."""
    with found("state machines differ") as story:
        story.lead("n1")
        writer = story.asker()
        writer.put_all(story, "n1", "same")
        story.until(lambda: all(map(story.knows_all, story.cluster.nodes.values())))
        story.node("n3").replica.machine.write_out()
        story.node("n3").disk.state.records.pop(b"kk0")
        writer.put_all(story, "n1", "next")
        story.let_pass(200.0)


def test_a_cluster_that_does_not_recover_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """Here two of three members stay cut off."""
    monkeypatch.setattr(Network, "heal", lambda _: None)
    with found("not well in time after all was healed") as story:
        for other in ("n2", "n3"):
            story.cluster.network.cut("n1", other)
            story.cluster.network.cut(other, "n1")
        story.cluster.network.cut("n2", "n3")


def test_a_value_that_nobody_wrote_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """Reads are compared with what clients wrote, not with what the nodes hold."""

    def look_up(_: Node, __: str, ___: int) -> KeyValue:
        return KeyValue(b"invented", 1, 1, 1, 1, 1)

    monkeypatch.setattr(Node, "look_up", look_up)
    with found("not linearizable") as story:
        story.lead("n1")
        reader = story.asker()
        reader.get("n1")
        story.until(reader.answer)


def test_a_write_that_is_acknowledged_and_not_done_is_found(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Here by a node that forgets what it was asked."""

    def write(_: Node, __: bytes, ___: bytes, waiter: Pending) -> None:
        waiter.resolve(Result(existed=False, create_index=99, mod_index=99, version=1))

    with found("not linearizable") as story:
        story.lead("n1")
        writer = story.asker()
        writer.put_all(story, "n1", "kept")
        monkeypatch.setattr(Node, "write", write)
        writer.put_all(story, "n1", "dropped")


def test_a_read_that_lacks_what_is_committed_is_found() -> None:
    """Whether or not anybody wrote that key."""
    with found("a stale read") as story:
        old = story.lead("n1")
        story.connect("n2 n3")
        story.elect("n2")
        story.asker().put_all(story, "n2", "new")
        reader = story.asker()
        reader.get("n1")
        story.let_pass(1.0)
        for waiter in list(old._clients):
            waiter.resolve(None)  # as if it had been confirmed


def test_a_session_that_ends_early_is_found() -> None:
    """Though its client may have nothing to complain about but that."""
    with found("a session ended early") as story:
        story.lead("n1")
        writer = story.asker(Once.SESSION)
        writer.open_session("n1")
        story.until(lambda: writer.session)
        assert writer.session is not None
        close = encode_command(CloseSession(*writer.session))
        story.node("n1").write(close, None, Nobody())
        writer.put_all(story, "n1", "too late")


def test_a_change_that_a_watcher_is_not_told_of_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """Here whoever is behind is told that there was nothing."""

    def changes_after(watches: Watches, _: int, __: Scope) -> tuple[list[Change], int]:
        return [], watches.revision

    monkeypatch.setattr(Watches, "changes_after", changes_after)
    with found("a watch is wrong", watchers=3) as story:
        story.lead("n1")
        story.asker().put_all(story, "n1", "first", "second")


def test_a_past_that_is_not_what_was_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """Here nothing ever was."""
    monkeypatch.setattr(StateMachine, "get_as_of", lambda *_: None)
    with found("not what it was") as story:
        story.lead("n1")
        story.asker().put_all(story, "n1", *map(str, range(30)))
