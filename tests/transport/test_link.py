"""How a link treats ping timeouts, with a fake clock and channel."""

from __future__ import annotations

import random
from types import SimpleNamespace
from typing import TYPE_CHECKING, cast

import pytest

from anchor.raft.configuration import Member
from anchor.transport.options import TransportOptions
from anchor.transport.outgoing.link import Link
from anchor.transport.rpc import CallFailed, Status

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.transport.dependencies import TransportDependencies

OPTIONS = TransportOptions(silence_timeout_ms=1000)
TIMEOUT_SECONDS = 0.6
TOO_LATE = CallFailed(Status.DEADLINE_EXCEEDED, "")


class Pinged:
    """A link that sent a ping at second 100."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now = 100.0
        self.asked: list[Callable[[bytes | CallFailed], None]] = []
        monkeypatch.setattr("anchor.transport.outgoing.link.time.monotonic", lambda: self.now)
        admission = SimpleNamespace(cluster_id="c", member_id="me", incarnation=1)
        parts = SimpleNamespace(
            authenticator=admission, options=OPTIONS, rng=random.Random(1), tls=None
        )
        self.link = Link(Member("r", "127.0.0.1:1"), cast("TransportDependencies", parts))
        channel = SimpleNamespace(
            call_later=lambda _path, _wire, _timeout, done: self.asked.append(done)
        )
        monkeypatch.setattr(self.link, "channel", lambda: channel)
        self.link.on_response()
        self.link.ping(self.now, TIMEOUT_SECONDS)

    def look_round_until(self, end: float) -> None:
        """Advance the clock, polling as often as a transport does."""
        while self.now < end:
            self.now += OPTIONS.poll_interval_seconds
            self.link.poll(self.now)


def test_who_does_not_answer_a_ping_is_lost(monkeypatch: pytest.MonkeyPatch) -> None:
    pinged = Pinged(monkeypatch)
    pinged.look_round_until(100 + TIMEOUT_SECONDS)
    pinged.asked[0](TOO_LATE)
    assert not pinged.link.connected


@pytest.mark.parametrize("polls_first", [True, False])
def test_a_ping_that_ran_out_while_this_process_was_paused_says_nothing(
    monkeypatch: pytest.MonkeyPatch, *, polls_first: bool
) -> None:
    """Whether the poll or the timeout runs first after the pause."""
    pinged = Pinged(monkeypatch)
    pinged.now = 102.0
    if polls_first:
        pinged.link.poll(pinged.now)
    pinged.asked[0](TOO_LATE)
    assert pinged.link.connected
    pinged.link.poll(pinged.now)
    pinged.link.ping(pinged.now, TIMEOUT_SECONDS)
    assert len(pinged.asked) == 2  # it is pinged again immediately
    pinged.look_round_until(pinged.now + TIMEOUT_SECONDS)
    pinged.asked[1](TOO_LATE)
    assert not pinged.link.connected


def test_a_member_is_looked_for_where_it_speaks_from_as_long_as_it_does(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    pinged = Pinged(monkeypatch)
    pinged.link.on_request("10.0.0.7")
    found = []
    for _ in range(8):
        found.append(pinged.link._last_seen_host())
        pinged.link.on_failure("nobody is there")
    assert found == 2 * (3 * ["10.0.0.7"] + [""])
    pinged.now += 60
    assert pinged.link._last_seen_host() == ""
