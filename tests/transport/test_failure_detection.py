"""Failure detection, with a member in another process that is killed, paused or restarted."""

from __future__ import annotations

import logging
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

import pytest

from anchor.raft.messages import AppendEntriesResponse
from anchor.transport import CallTimeout, JoinRequest, TransportOptions
from tests.support.ports import free_ports
from tests.support.stopwatch import Stopwatch
from tests.support.transport.harness import OPTIONS, FakeNode, Network, append, running_network

SILENCE_SECONDS = OPTIONS.silence_timeout_ms / 1000


class Remote:
    """Member r, in another process. It keeps its port across restarts."""

    def __init__(self, net: Network) -> None:
        self._others = [f"{m.id}={m.address.rpartition(':')[2]}" for m in net.members.values()]
        self.port = free_ports(1)[0]  # An ephemeral port could be taken during a restart.
        self.start()
        net.add_remote("r", self.port)
        net.share_members()

    def start(self) -> None:
        """Start the process and wait until it listens."""
        command = [sys.executable, "-m", "tests.transport.remote", "r", str(self.port)]
        self.process = subprocess.Popen(
            [*command, *self._others],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        assert self.process.stdout is not None
        port_line = self.process.stdout.readline()
        if not port_line:
            self.stop()
            pytest.fail("the remote member did not start")

    def signal(self, signal_number: signal.Signals) -> None:
        """Send a signal to the process."""
        self.process.send_signal(signal_number)

    def stop(self) -> str:
        """Kill the process and return its log."""
        self.process.kill()
        return self.process.communicate()[1]


@contextmanager
def leader_and_remote(
    options: TransportOptions = OPTIONS,
) -> Iterator[tuple[FakeNode, Remote]]:
    """Yield local node a and remote member r, once they are connected."""
    with running_network("a", options=options) as net:
        remote = Remote(net)
        try:
            a = net.nodes["a"]
            exchange(a)
            yield a, remote
        finally:
            remote.stop()


def exchange(a: FakeNode) -> float:
    """Send an append every 20 ms until it is acknowledged, and return the time."""
    count = len(a.received)

    def is_acknowledged() -> bool:
        a.transport.send([append("a", "r", count)])
        return any(
            isinstance(m, AppendEntriesResponse) and m.match_index == count + 1
            for m in a.received[count:]
        )

    a.wait_until(is_acknowledged)
    return time.monotonic()


def heartbeat(a: FakeNode, until: float) -> None:
    """Send heartbeats until the given time."""
    while time.monotonic() < until:
        a.transport.send([append("a", "r", 0, ())])
        time.sleep(0.02)  # the heartbeat interval; real time is under test


def test_killed_member_is_lost_immediately_and_logged_once(
    caplog: pytest.LogCaptureFixture,
) -> None:
    with caplog.at_level(logging.INFO, "anchor.transport"), leader_and_remote() as (a, remote):
        remote.signal(signal.SIGKILL)
        with Stopwatch() as watch:
            a.wait_until(lambda: not a.transport.connected("r") and a.disconnected)
        assert watch.seconds < SILENCE_SECONDS
        heartbeat(a, time.monotonic() + 0.5)
        lines = [r.getMessage() for r in caplog.records if "lost r" in r.getMessage()]
        assert len(lines) == 1, lines


def test_restarted_member_ends_the_backoff() -> None:
    long_backoff = replace(OPTIONS, backoff_min_ms=300_000, backoff_max_ms=600_000)
    with leader_and_remote(long_backoff) as (a, remote):
        remote.signal(signal.SIGKILL)
        remote.stop()
        heartbeat(a, time.monotonic() + 1.0)
        remote.start()
        restarted_at = time.monotonic()
        assert exchange(a) - restarted_at < 0.6  # 0.3 s, doubled for a busy machine
        assert a.transport.connected("r")


def test_paused_member_is_lost_and_recovers(caplog: pytest.LogCaptureFixture) -> None:
    """Its connection stays open, so only the failure detector can notice."""
    with caplog.at_level(logging.INFO, "anchor.transport"), leader_and_remote() as (a, remote):
        before = len(a.disconnected)
        remote.signal(signal.SIGSTOP)
        paused = time.monotonic()
        heartbeat(a, paused + SILENCE_SECONDS / 2)
        assert len(a.disconnected) == before
        heartbeat(a, paused + 2 * SILENCE_SECONDS)
        assert not a.transport.connected("r")
        assert len(a.disconnected) > before
        assert "lost r" in caplog.text
        heartbeat(a, paused + 4 * SILENCE_SECONDS)
        remote.signal(signal.SIGCONT)
        resumed = time.monotonic()
        assert exchange(a) - resumed < 2.0
        assert a.transport.connected("r")


def test_paused_idle_member_is_detected_by_pings() -> None:
    with running_network("a") as net:
        remote = Remote(net)
        try:
            a = net.nodes["a"]
            a.wait_until(lambda: a.transport.connected("r"))
            remote.signal(signal.SIGSTOP)
            a.wait_until(lambda: not a.transport.connected("r"))
            with pytest.raises(CallTimeout):
                a.transport.join(net.members["r"].address, JoinRequest("z", "", ""), 0.2)
            remote.signal(signal.SIGCONT)
            a.wait_until(lambda: a.transport.connected("r"))
            assert a.disconnected == []
        finally:
            remote.stop()


def test_member_that_was_paused_does_not_report_others_as_lost() -> None:
    with running_network("a") as net:
        remote = Remote(net)
        try:
            a = net.nodes["a"]
            a.wait_until(lambda: a.transport.connected("r"))
            remote.signal(signal.SIGSTOP)
            a.wait_until(lambda: not a.transport.connected("r"))
            time.sleep(1.0)  # longer than all of its timeouts
            remote.signal(signal.SIGCONT)
            a.wait_until(lambda: a.transport.connected("r"))
            time.sleep(0.3)  # let its monitor poll
        finally:
            logged = remote.stop()
        assert "connected to a" in logged
        assert "lost a" not in logged


def test_lost_leader_breaks_the_forward_stream() -> None:
    with running_network("a") as net:
        remote = Remote(net)
        try:
            a = net.nodes["a"]
            stream = a.transport.forward("r")
            stream.read_index(1)
            a.wait_until(lambda: a.forward_responses)
            remote.signal(signal.SIGSTOP)
            stream.read_index(2)
            a.wait_until(lambda: a.broken)
            assert a.broken == ["r"]
            assert stream.closed
        finally:
            remote.stop()


def test_member_with_slow_disk_is_not_lost() -> None:
    """It acknowledges nothing for a while but responds to pings."""
    with running_network("a", "b") as net:
        a, b = net.nodes["a"], net.nodes["b"]
        a.transport.send([append("a", "b")])
        a.wait_until(lambda: a.received)
        b.acknowledges_appends = False
        deadline = time.monotonic() + 3 * SILENCE_SECONDS
        index = 1
        while time.monotonic() < deadline:
            a.transport.send([append("a", "b", index)])
            index += 1
            time.sleep(0.02)  # real time is under test
        assert a.disconnected == []
        assert a.transport.connected("b")
        assert b.received[-1].term == 1


def test_backoff_limits_the_attempts_to_a_dead_member() -> None:
    options = TransportOptions(silence_timeout_ms=600, backoff_min_ms=50, backoff_max_ms=400)
    with running_network("a", options=options) as net:
        net.add_remote("r", 1)
        net.share_members()
        a = net.nodes["a"]
        heartbeat(a, time.monotonic() + 1.5)
        assert 2 <= len(a.disconnected) <= 30


def test_queue_for_a_stalled_member_is_bounded_and_keeps_the_newest() -> None:
    options = TransportOptions(silence_timeout_ms=60_000, max_queued_messages=16)
    with running_network("a", "b", options=options) as net:
        a, b = net.nodes["a"], net.nodes["b"]
        reading = threading.Event()
        b.before_message = lambda: reading.wait(60)
        for epoch in range(1, 3000):
            a.transport.send([append("a", "b", 0, (b"x" * 20_000,), epoch=epoch)])
        assert len(a.transport._peers["b"]._outbox) <= 16
        reading.set()
        b.wait_until(lambda: b.received and getattr(b.received[-1], "epoch", 0) == 2999)
        assert len(b.received) < 2900
