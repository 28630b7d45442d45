"""Splitting a request's time, and the bounds on records and log lines."""

import json
import time
from types import SimpleNamespace

import gevent
import pytest
from hypothesis import given
from hypothesis import strategies as st

from anchor.event_loop.request_trace import Queueing, Trace, current_trace, delivery
from anchor.event_loop.yielding import FairLock
from anchor.node.inspection import MAX_DOCUMENT_BYTES
from anchor.node.recorders.slow_requests import (
    MAX_PER_SECOND,
    MAX_REQUESTS,
    SlowLog,
    SlowRecorder,
    SlowRequest,
)
from anchor.node.recorders.waits import MAX_CHANGES, WaitRecorder
from anchor.settings import MAX_KEY_BYTES
from tests.support.waiting import run_until


class Node:
    """The state that a timeline reads, and a clock. Its heartbeat is 10 s."""

    def __init__(self):
        self.now = 100.0
        self.log = SimpleNamespace(applied_index=0, persisted_index=0, commit_index=0, last_index=0)
        self.raft = SimpleNamespace(log=self.log, leader_id="a")
        self.back_pressure = SimpleNamespace(is_full=False, is_behind=False)
        self.waits = WaitRecorder(self, 10, lambda: self.now)

    def after(self, seconds, **indexes):
        self.now += seconds
        self.waits.resume()
        vars(self.log).update(indexes)
        self.waits.update()


def test_a_write_waits_for_the_disk_then_the_majority_then_the_state_machine():
    node = Node()
    node.after(1, last_index=1)
    node.after(2, persisted_index=1)
    node.after(3, commit_index=1)
    node.after(4, applied_index=1)
    node.after(5, last_index=2)
    assert node.waits.split_write(100, 101, 110) == (3, 2, 4)


def test_a_committed_entry_still_waits_for_the_local_disk():
    node = Node()
    node.after(0, last_index=1)
    node.after(1, commit_index=1)
    node.after(2, persisted_index=1, applied_index=1)
    assert node.waits.split_write(100, 100, 103) == (0, 3, 0)


def test_storage_that_is_behind_or_blocks_counts_as_disk():
    node = Node()
    node.back_pressure.is_full = True
    node.after(0, last_index=1, persisted_index=1, commit_index=1)
    node.back_pressure.is_full = False
    node.after(2)
    node.now += 3
    node.waits.log_written()
    assert node.waits.split_write(100, 100, 105) == (0, 5, 0)


def test_a_pause_of_the_process_counts_as_queueing():
    node = Node()
    node.now += 60
    assert node.waits.split_read(100, 100, 160) == pytest.approx((10, 0, 0), abs=0.1)


def test_an_unsent_request_waits_for_an_election_or_for_space():
    node = Node()
    for leader_id, reclaims_space, seconds in ((None, False, 1), ("a", True, 2), ("a", False, 4)):
        node.raft.leader_id = leader_id
        node.waits.update_queue(reclaims_space=reclaims_space)
        node.after(seconds)
    assert node.waits.split_write(100, 0, 107) == (1, 2, 0)
    assert node.waits.split_read(100, 0, 107) == (1, 0, 0)


def test_a_request_that_outlasts_the_timeline_waited_for_the_leader():
    node = Node()
    for index in range(1, MAX_CHANGES + 1):
        node.after(1, last_index=index)
        node.after(1, persisted_index=index, commit_index=index, applied_index=index)
    replication, disk, apply = node.waits.split_write(100, 100, node.now)
    assert (disk, replication + disk, apply) == (MAX_CHANGES / 2, node.now - 100, 0)


SECONDS = st.floats(0, 10)


@given(st.tuples(SECONDS, SECONDS, SECONDS), SECONDS, SECONDS, SECONDS)
def test_the_stages_add_up_even_if_waits_overlap(in_store, waited, sending, total):
    trace = Trace(0)
    trace.waited, trace.sending = waited, sending
    delivery.completion = None, None, SimpleNamespace(stages=lambda: in_store), None
    trace.add_delivery(0)
    delivery.clear()
    stages = trace.stages(total)
    assert sum(stages) == pytest.approx(total)
    assert min(stages) > -1e-9


def test_nested_waits_for_a_slot_count_once():
    slots = FairLock()

    def request():
        trace = Trace(time.monotonic())
        current_trace.set(trace)
        with Queueing(), slots:
            return trace.waited, time.monotonic() - trace.started_at, trace

    with slots:
        waiting = gevent.spawn(request)
        gevent.idle()
        began = time.monotonic()
        gevent.sleep(0.02)
        held = time.monotonic() - began
    inner, total, trace = waiting.get()
    assert held <= inner <= total
    assert inner <= trace.waited <= time.monotonic() - trace.started_at


def slow_request(seconds, key=b"k", range_end=b""):
    stages = (0.0, 0.0, seconds, 0.0, 0.0)
    return SlowRequest(0.0, "grpc", "Put", key, range_end, "OK", False, "::1", "", stages)


def test_a_burst_is_logged_as_its_first_and_its_slowest_request(caplog):
    log = SlowLog(0.3, interval_seconds=0.01)
    for seconds in (0.4, 0.5, 2.0, 0.6):
        log.add_slow(slow_request(seconds, b"\xff\n"))
    log.count_slow(10)
    assert caplog.messages == ["slow request: Put took 400 ms, mostly in disk"]
    run_until(lambda: len(caplog.messages) > 1)
    assert caplog.messages[1:] == [
        "slow request: Put took 2000 ms, mostly in disk; 12 more were slow since the last report"
    ]
    assert (caplog.records[1].key, caplog.records[1].disk_ms) == ("\\xff\n", 2000)


@pytest.mark.parametrize("key", [b"k", b"k" * 260, b"k" * MAX_KEY_BYTES])
def test_the_records_of_a_member_fit_into_a_report(key):
    log = SlowLog(0.3)
    for number in range(2 * MAX_REQUESTS):
        log.add_slow(slow_request(number, key, key))
    report = log.report({})
    assert report["count"] == 2 * MAX_REQUESTS
    assert 0 < len(report["requests"]) <= MAX_REQUESTS
    assert report["requests"][0]["total_ms"] == (2 * MAX_REQUESTS - 1) * 1000
    assert len(json.dumps(report)) < MAX_DOCUMENT_BYTES


def test_a_flood_is_counted_but_only_its_start_and_outliers_are_recorded():
    counts = []
    recorder = SlowRecorder(0.3, SimpleNamespace(count_slow=counts.append))
    assert sum(recorder.admits(0.5) for _ in range(1000)) == MAX_PER_SECOND
    assert recorder.admits(3.0)
    run_until(lambda: counts)
    assert counts == [1000 - MAX_PER_SECOND]
    assert recorder.admits(0.5)


def test_a_threshold_of_zero_turns_recording_off():
    assert SlowRecorder(0, SlowLog(0)).threshold_seconds == float("inf")
