"""Every check of the heavy profile accepts correct behaviour and can fail."""

from __future__ import annotations

import mmap
import os
from pathlib import Path

import pytest

from tests.soak.heavy import bootstrap
from tests.soak.heavy.checks import (
    MEMORY_BUDGET_BYTES,
    Impact,
    Memory,
    check_elections,
    check_lease,
    check_log,
    check_memory,
    check_requests,
    check_stall,
    check_watcher,
)
from tests.soak.heavy.client import Record, Report
from tests.soak.heavy.dataset import Dataset
from tests.soak.heavy.monitor import Peaks, stalls_in, take_peak_rss
from tests.soak.heavy.pauses import Pause
from tests.support.cluster.processes import Cluster, NodeProcess

pytestmark = pytest.mark.extended

NODES = ("node1", "node2", "node3")
NO_FAULT = Impact()
HUNG_FOLLOWER = Impact(frozenset({"node2"}), stops_victims=True)
SLOW_LEADER = Impact(frozenset({"node1"}), includes_leader=True)
HUNG_LEADER = SLOW_LEADER._replace(stops_victims=True)
OUTAGE = HUNG_LEADER._replace(victims=frozenset(NODES), includes_all=True)

A, B = Record("data/a", 10, 111, 5), Record("data/b", 10, 222, 6)
WRITES = [Report(1.0, "node1", [A]), Report(2.0, "node1", [B])]


def test_only_a_stopped_leader_explains_an_election() -> None:
    """A follower's disk, a slow disk and a heavy client explain none."""
    for impact in (NO_FAULT, HUNG_FOLLOWER, SLOW_LEADER):
        assert check_elections(3, 4, impact)
        assert not check_elections(3, 3, impact)
    assert not check_elections(3, 4, HUNG_LEADER)


def test_a_fault_of_a_follower_explains_errors_on_that_node_only() -> None:
    """Errors of a whole job and of a single put both count."""
    ended = Report(0.0, "node2", error="unavailable")
    failed = Report(0.0, "node3", [A, B._replace(error="timeout")])
    assert not check_requests("job", WRITES, NO_FAULT)
    assert check_requests("job", [ended], NO_FAULT)
    assert not check_requests("job", [ended], HUNG_FOLLOWER)
    assert check_requests("job", [failed], HUNG_FOLLOWER)
    assert not check_requests("job", [failed], HUNG_LEADER)


def test_a_lease_may_expire_only_if_all_nodes_of_its_client_stopped() -> None:
    """The lease is lost if its key is gone, or if the client has given it up."""
    granted, closed = Report(0.0, "node2"), Report(9.0, "node2", error="closed")
    assert not check_lease("lease", NODES, [granted], NO_FAULT, has_key=True)
    assert check_lease("lease", NODES, [granted], HUNG_FOLLOWER, has_key=False)
    assert check_lease("lease", NODES, [granted, closed], HUNG_LEADER, has_key=True)
    assert check_lease("lease", ["node1"], [granted], SLOW_LEADER, has_key=False)
    assert not check_lease("lease", ["node2"], [granted], HUNG_FOLLOWER, has_key=False)
    assert not check_lease("lease", NODES, [granted], OUTAGE, has_key=False)


def watch(*arrivals: tuple[float, Record], impact: Impact = NO_FAULT, share: float = 1.0) -> str:
    """Check a watcher of WRITES on a machine that left it this share of the time."""
    events = [Report(time, "node1", [record]) for time, record in arrivals]
    return "\n".join(check_watcher("w", events, WRITES, impact, lambda a, b: (b - a) * share))


def test_a_watcher_must_receive_every_event_once_in_order_and_intact() -> None:
    """An event may arrive before the writer has its response."""
    assert not watch((0.9, A), (2.1, B))
    assert "missed" in watch((2.1, B), impact=OUTAGE)
    assert "missed" in watch((1.1, A), (2.1, B._replace(checksum=0)))
    assert "twice" in watch((1.1, A), (1.2, A), (2.1, B))
    assert "out of order" in watch((2.1, B), (2.2, A))


def test_a_watcher_must_not_wait_unless_the_machine_is_busy() -> None:
    """A fault allows the time for a failover, and no more."""
    assert "waited 5.0 s" in watch((1.1, A), (7.0, B))
    assert not watch((1.1, A), (7.0, B), share=0.2)
    assert not watch((1.1, A), (7.0, B), impact=HUNG_FOLLOWER)
    assert "waited" in watch((1.1, A), (14.0, B), impact=HUNG_FOLLOWER)


def test_a_long_stall_is_reported_with_its_code() -> None:
    """A version without the gauge is reported as not measured."""
    stalls = stalls_in(
        'anchor_event_loop_stall_max_seconds{clock="cpu"} 0.25\n'
        'anchor_event_loop_stall_max_seconds{clock="wall"} 0.5\n'
    )
    log = '{"message": "the event loop stalled for 250 ms of CPU time, in encode (keys.py:1)"}'
    (violation,) = check_stall("node1", stalls["cpu"], log)
    assert violation.endswith("250 ms of CPU time without polling, in encode (keys.py:1)")
    assert not check_stall("node1", 0.099, "")
    assert "not measured" in str(Peaks(stalls=stalls_in("process_open_fds 9\n")))


def test_a_traceback_in_the_log_is_a_violation() -> None:
    """Other warnings are not."""
    assert check_log("node1", "Traceback (most recent call last):")
    assert not check_log("node1", "the disk is slow")


def test_only_a_stop_for_a_bad_disk_may_log_a_traceback():
    def check(message, error):
        return check_log("node1", rf'{{"message": "{message}", "traceback": "Traceback\n{error}"}}')

    stop, full = "the node stops because of this error", "anchor.storage.errors.DiskFullError: x"
    assert not check(stop, full)
    assert check(stop, "KeyError: 1")
    assert check(stop, rf"{full}\nTraceback\nKeyError: 1")
    assert check("a request failed unexpectedly", full)


def test_all_processes_of_a_node_count_against_the_memory_budget() -> None:
    """The main process alone is within the budget here."""
    assert not check_memory("node1", Memory(MEMORY_BUDGET_BYTES, 0))
    assert check_memory("node1", Memory(MEMORY_BUDGET_BYTES, 1))


@pytest.mark.skipif(not hasattr(mmap, "MAP_POPULATE"), reason="needs Linux")
def test_a_peak_between_two_samples_is_seen_once() -> None:
    """The memory is returned to the kernel before the sample."""
    take_peak_rss(os.getpid())
    mmap.mmap(-1, 64 << 20, flags=mmap.MAP_PRIVATE | mmap.MAP_POPULATE).close()
    with_peak, afterwards = take_peak_rss(os.getpid()), take_peak_rss(os.getpid())
    assert with_peak - afterwards > 32 << 20


def test_a_listing_must_match_the_acknowledged_writes() -> None:
    """A put that failed may or may not have taken effect."""
    dataset = Dataset(scale=1.0)
    stale, in_doubt = A._replace(checksum=1), A._replace(checksum=2)
    dataset.record([stale, A, B, in_doubt._replace(error="timeout")])

    def check(*listed: Record) -> str:
        return "\n".join(dataset.check_listing("listing", "data/", listed))

    assert not check(A, B)
    assert not check(in_doubt, B)
    assert "wrong values" in check(stale, B)
    assert "wrong values" in check(A, B, B._replace(key="data/c"))
    assert "lacks 1 keys" in check(A)
    assert "out of order" in check(B, A)


@pytest.mark.parametrize(
    ("status", "expected"), [(200, ""), (404, "is lost"), (503, "cannot serve")]
)
def test_the_first_write_must_survive_its_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, status: int, expected: str
) -> None:
    """The survivors return the key, have lost it, or have no leader."""
    monkeypatch.setattr(NodeProcess, "request", lambda *_, **__: (status, {}, b""))
    if status == 503:
        monkeypatch.setattr(bootstrap, "MAX_RECOVERY_SECONDS", 0.05)
    violations = bootstrap.check_survivors(Cluster(tmp_path, 2).nodes, "node3")
    assert [expected in violation for violation in violations] == ([True] if expected else [])


def test_only_a_pause_during_the_stall_excuses_it() -> None:
    """The stall ends 60 s after 1970, and what remains of it must be under the limit."""
    log = '{"time": "1970-01-01T00:01:00.000Z", "message": "the event loop stalled for 250 ms"}'
    assert not check_stall("node1", 0.25, log, [Pause(59.99, 0.2)])
    assert check_stall("node1", 0.25, log, [Pause(59.99, 0.1)])
    assert check_stall("node1", 0.25, log, [Pause(59.0, 0.3), Pause(61.0, 0.3)])
    assert check_stall("node1", 0.25, "", [Pause(59.99, 0.2)])
