"""The record of claimed times."""

from __future__ import annotations

import random
from dataclasses import replace

import pytest

from anchor.client.ticks.schedule import Interval
from anchor.conventions.jobs import Outcome, Progress, Record, Run, job_of

MINUTE_MS = 60_000
NOW_MS = 1_800_000_000_000
SCHEDULE = Interval(MINUTE_MS)


def test_a_claimed_time_stays_claimed_in_bounded_space_whatever_the_clocks_say():
    rng, record, claimed = random.Random(1), Record(), []
    for number in range(400):
        time_ms, now_ms = (NOW_MS + MINUTE_MS * rng.randint(-number, number) for _ in range(2))
        if record.blocked_until(time_ms, now_ms) is None:
            value = record.with_claim(time_ms, "x" * 300, SCHEDULE, now_ms).encode()
            assert len(value) < 1024
            record = Record.decode(value.encode())
            claimed.append(time_ms)
        assert all(record.blocked_until(each, 0) for each in claimed)
    assert len(claimed) > 30


def test_scattered_claims_in_the_future_never_block_the_present():
    record = Record()
    for now_ms in range(NOW_MS, NOW_MS + 100 * MINUTE_MS, 2 * MINUTE_MS):
        record = record.with_claim(now_ms + 1000 * MINUTE_MS, "ahead", SCHEDULE, now_ms)
        assert record.blocked_until(now_ms, now_ms) is None
        record = record.with_claim(now_ms, "correct", SCHEDULE, now_ms)


def test_a_slow_clock_cannot_claim_a_time_before_the_latest_claim():
    record = Record().with_claim(NOW_MS, "correct", SCHEDULE, NOW_MS)
    assert record.blocked_until(NOW_MS - 60 * MINUTE_MS, NOW_MS) == NOW_MS


@pytest.mark.parametrize(("hours", "is_ok"), [(1, True), (2, True), (3, False), (1000, False)])
def test_a_run_that_hangs_stops_counting_as_ok(hours, is_ok):
    hour_ms = 3_600_000
    now_ms, run = hours * hour_ms, Run("p", "a", hour_ms, hours * hour_ms)
    progress = Progress(Outcome("a", 0, 1000, 0), (run,), max_wait_ms=hour_ms + 300_000)
    job = job_of(b"j", Record(hour_ms, "p", "@hourly", ((0, hour_ms),), progress), 1, now_ms)
    assert (job.state, job.is_ok, job.problem) == ("running", is_ok, None)
    overlapping = replace(job.record, progress=progress._replace(running=(run, run)))
    assert not job_of(b"j", overlapping, 1, now_ms).is_ok


def test_runs_that_were_killed_before_a_successful_one_do_not_stall_the_job():
    """Their silence shows only minutes after that success."""
    starts_ms = NOW_MS - 10 * MINUTE_MS, NOW_MS - 5 * MINUTE_MS
    killed = tuple(Run("p", "a", each, NOW_MS - MINUTE_MS, is_loop=True) for each in starts_ms)
    progress = Progress(Outcome("b", NOW_MS, NOW_MS, 0), killed, due_ms=NOW_MS + 60 * MINUTE_MS)
    record = Record(NOW_MS, "q", "@hourly", ((0, NOW_MS),), progress)
    job = job_of(b"j", record, 1, NOW_MS + 5 * MINUTE_MS)
    assert (job.state, job.record.progress.misses) == ("ok", ())
