"""The checks accept a correct history and log, and detect each kind of fault."""

from __future__ import annotations

import pytest

from tests.compatibility.control_plane.history import (
    ADDED,
    DELETED,
    MODIFIED,
    Change,
    History,
    Listing,
    Segment,
)
from tests.compatibility.control_plane.storage_log import (
    LEADER_KILL,
    RESTART,
    StorageLog,
    unexplained,
    without_overload,
)

pytestmark = pytest.mark.system

EVENTS = [
    Change(ADDED, "a", 2),
    Change(ADDED, "b", 3),
    Change(MODIFIED, "a", 5),
    Change(MODIFIED, "a", 6),
    Change(DELETED, "b", 8),
]
WRITES = [*EVENTS[:-1], Change(DELETED, "b", 0)]
STORED = {"a": 6}


def segment(revision, items, events):
    return Segment(Listing("list", revision, items), events, events[-1].revision if events else 0)


def kinds(events=EVENTS, stored=STORED, listings=(), failed=(), later_segments=()):
    segments = [segment(1, [], events), *later_segments]
    history = History(WRITES, dict(failed), segments, list(listings))
    return {violation.partition(":")[0] for violation in history.violations(stored)}


def test_a_correct_history_passes():
    assert kinds(listings=[Listing("list", 4, [("a", 2), ("b", 3)], 3)]) == set()


@pytest.mark.parametrize("stored", [{}, {"a": 5}, {"a": 7}, {"a": 6, "b": 3}])
def test_a_missing_old_or_resurrected_object_is_a_lost_write(stored):
    assert kinds(stored=stored) == {"lost write"}


def test_a_failed_write_may_be_applied_but_excuses_no_loss():
    updated = [*EVENTS, Change(MODIFIED, "a", 9)]
    assert kinds(failed={"a": MODIFIED}) == set()
    assert kinds(updated, {"a": 9}, failed={"a": MODIFIED}) == set()
    assert kinds(updated) == {"event without a write"}
    assert kinds(stored={}, failed={"a": MODIFIED}) == {"lost write"}
    assert kinds(stored={"a": 5}, failed={"a": DELETED}) == {"lost write"}


@pytest.mark.parametrize("index", range(len(EVENTS)))
def test_a_missed_or_repeated_event_is_detected(index):
    assert kinds(EVENTS[:index] + EVENTS[index + 1 :]) == {"missed event"}
    assert kinds(EVENTS[: index + 1] + EVENTS[index:]) == {"event out of order"}


def test_a_gap_excuses_only_the_events_in_it():
    assert kinds(EVENTS[:2], later_segments=[segment(8, [("a", 6)], [])]) == set()
    after_gap = [("a", 5), ("b", 3)]
    assert kinds(EVENTS[:2], later_segments=[segment(5, after_gap, EVENTS[3:])]) == set()
    for events in (EVENTS[3:4], EVENTS[4:]):
        assert kinds(EVENTS[:2], later_segments=[segment(5, after_gap, events)]) == {"missed event"}


@pytest.mark.parametrize("items", [[("a", 2)], [("a", 5), ("b", 3)], [("a", 2), *[("b", 3)] * 2]])
def test_a_list_must_show_the_state_at_its_revision(items):
    assert kinds(listings=[Listing("list", 4, items)]) == {"wrong list"}


def test_a_list_must_include_the_writes_before_it():
    assert kinds(listings=[Listing("list", 2, [("a", 2)], min_revision=3)]) == {"stale list"}


def test_only_storage_errors_count_and_a_node_failure_explains_only_some(tmp_path):
    refused = "W0101 00:00:00.0 1 logging.go:55] grpc: failed to connect: connection refused"
    full = '{"level":"warn","logger":"etcd-client","error":"etcdserver: too many requests"}'
    slow = "E0101 00:00:00.0 1 status.go:71] Timeout: Too large resource version: 9, current: 7"
    others = ["I0101 00:00:00.0 1 cacher.go:1] initialized", "E0101 00:00:00.0 1 a.go:1] no role"]
    (tmp_path / "log").write_text("\n".join([refused, full, *others, slow, ""]))
    log = StorageLog(tmp_path / "log")
    assert log.new_errors() == [refused, full, slow]
    assert log.new_errors() == []
    no_leader = "watch chan error: etcdserver: no leader"
    assert unexplained([refused, full, slow, no_leader], LEADER_KILL) == [full, slow]
    assert unexplained([refused, no_leader], RESTART) == [no_leader]


@pytest.mark.parametrize(("load", "remaining"), [(0, 2), (10_000, 1)])
def test_only_an_overloaded_machine_explains_timeouts(monkeypatch, load, remaining):
    monkeypatch.setattr("os.getloadavg", lambda: (load, load, load))
    errors = ["etcdserver: too many requests", "etcdserver: request timed out"]
    assert without_overload(errors) == errors[:remaining]
