"""How a link treats ping timeouts, with a fake clock and channel."""

from __future__ import annotations

import random
from collections.abc import Callable
from types import SimpleNamespace
from typing import cast

import pytest

from anchor.http2.grpc_framing import CallFailed, Status
from anchor.raft.configuration import Member
from anchor.transport import LocalMember
from anchor.transport.dependencies import TransportDependencies
from anchor.transport.options import TransportOptions
from anchor.transport.outgoing.link import Link
from anchor.transport.peer_auth import PeerAuthenticator

OPTIONS = TransportOptions(silence_timeout_ms=1000)
TIMEOUT_SECONDS = 0.6
TIMEOUT_ERROR = CallFailed(Status.DEADLINE_EXCEEDED, "")


class PingedLink:
    """A link that sent a ping at second 100."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now = 100.0
        self.callbacks: list[Callable[[bytes | CallFailed], None]] = []
        monkeypatch.setattr("anchor.transport.outgoing.link.time.monotonic", lambda: self.now)
        authenticator = PeerAuthenticator(LocalMember("me", 1, "c"))
        dependencies = SimpleNamespace(
            authenticator=authenticator, options=OPTIONS, rng=random.Random(1), tls=None
        )
        self.link = Link(Member("r", "127.0.0.1:1"), cast("TransportDependencies", dependencies))
        channel = SimpleNamespace(
            call_async=lambda _path, _wire, _timeout, callback: self.callbacks.append(callback)
        )
        monkeypatch.setattr(self.link, "channel", lambda: channel)
        self.link.on_response()
        self.link.ping(self.now, TIMEOUT_SECONDS)

    def poll_until(self, end: float) -> None:
        """Advance the clock, polling as often as a transport does."""
        while self.now < end:
            self.now += OPTIONS.poll_interval_seconds
            self.link.poll(self.now)


def test_ping_timeout_marks_the_member_as_lost(monkeypatch: pytest.MonkeyPatch) -> None:
    pinged = PingedLink(monkeypatch)
    pinged.poll_until(100 + TIMEOUT_SECONDS)
    pinged.callbacks[0](TIMEOUT_ERROR)
    assert not pinged.link.connected


@pytest.mark.parametrize("polls_first", [True, False])
def test_ping_timeout_during_a_local_pause_is_ignored(
    monkeypatch: pytest.MonkeyPatch, *, polls_first: bool
) -> None:
    """Whether the poll or the timeout runs first after the pause."""
    pinged = PingedLink(monkeypatch)
    pinged.now = 102.0
    if polls_first:
        pinged.link.poll(pinged.now)
    pinged.callbacks[0](TIMEOUT_ERROR)
    assert pinged.link.connected
    pinged.link.poll(pinged.now)
    pinged.link.ping(pinged.now, TIMEOUT_SECONDS)
    assert len(pinged.callbacks) == 2  # it is pinged again immediately
    pinged.poll_until(pinged.now + TIMEOUT_SECONDS)
    pinged.callbacks[1](TIMEOUT_ERROR)
    assert not pinged.link.connected


def test_recent_source_host_is_dialed_in_three_of_four_attempts(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    pinged = PingedLink(monkeypatch)
    pinged.link.on_request("10.0.0.7")
    hosts = []
    for _ in range(8):
        hosts.append(pinged.link._last_seen_host())
        pinged.link.on_failure("nobody is there")
    assert hosts == 2 * (3 * ["10.0.0.7"] + [""])
    pinged.now += 60
    assert pinged.link._last_seen_host() == ""
