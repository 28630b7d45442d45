"""The promises of a job's record, on generated stories."""

from __future__ import annotations

from contextlib import closing

import pytest

from anchor.conventions.jobs import FAILED, LOST, OK, OVERDUE, PROBLEMS, RUNNING, STALLED, UNKNOWN
from tests.client.ticks.simulation import World
from tests.client.ticks.stories import CHECKS
from tests.support.plugins.seeds import FIRST_SEED


@pytest.fixture
def world():
    with closing(World(1)) as world:
        yield world


@pytest.mark.parametrize("check", CHECKS)
def test_a_sample_of_stories(check):
    for seed in range(FIRST_SEED, FIRST_SEED + 16):
        check(seed)


@pytest.mark.extended
@pytest.mark.parametrize("check", CHECKS)
def test_many_stories(check):
    for seed in range(FIRST_SEED + 16, FIRST_SEED + 1000):
        check(seed)


@pytest.mark.parametrize("is_cron", [True, False])
@pytest.mark.parametrize("period", [20, 600])
def test_a_failure_lasts_until_a_success_and_a_stopped_job_is_overdue(world, period, is_cron):
    host = world.start(period, is_cron=is_cron)
    host.exit_code = 3
    world.advance(period + 10)
    assert world.states(2 * period) == {FAILED}
    assert world.job.problem.startswith("the run on host0 exited with 3 at ")
    host.exit_code = 0
    assert world.advance(period + 10) == OK
    host.stop()
    assert world.advance(period + 370) == OVERDUE


def test_a_heartbeat_that_overlaps_the_end_of_its_run_does_not_erase_that_end(world):
    host = world.start(600, is_cron=False, run_seconds=lambda: 500)
    while not host.is_running:
        world.advance(1)
    host.kill()  # The test acts as the process's two threads.
    world.advance(40)
    threads = host._protocol.heartbeat(), host._protocol.leave()
    for thread in threads:
        thread.send(None)  # Its read is now on its way.
    for thread in threads:
        world.spawn(thread)
        world.advance(20)
    assert "was interrupted" in world.job.note


def test_a_restart_does_not_hide_a_missed_run(world):
    host = world.start(3600)
    world.advance(3600 - world.now % 3600 + 60)
    host.stop()
    assert world.advance(4200) == OVERDUE
    world.start(3600)
    assert world.states(600) == {OVERDUE}
    assert world.advance(3600) == OK


def test_a_dead_host_is_reported_although_others_skip_their_runs_meanwhile(world):
    first = world.start(60, has_lock=True, run_seconds=lambda: 9999)
    world.advance(70)
    second = world.start(60, has_lock=True, run_seconds=lambda: 600)
    assert world.states(600) == {RUNNING}
    first.kill()
    assert world.advance(200) == LOST
    assert "host0" in world.job.problem
    second.run_seconds = lambda: 1
    assert world.advance(700) in {OK, RUNNING}


def test_an_outcome_is_written_after_an_outage(world):
    host = world.start(3600, run_seconds=lambda: 60)
    host.exit_code = 1
    world.advance(3600 - world.now % 3600 + 30)
    world.down_until = world.now + 600
    assert world.advance(630) == FAILED


def start_after_a_time(world, period, **options):
    world.advance(period - world.now % period + 10)
    return world.start(period, **options)


def test_a_deleted_record_returns_with_a_running_process_but_not_with_one_that_stops(world):
    host = start_after_a_time(world, 3600, run_seconds=lambda: 600)
    world.advance(3600)
    world.delete()
    assert world.advance(60) == RUNNING
    world.delete()
    host.stop()
    assert world.states(600) == {None}


def test_a_deletion_during_a_long_run_does_not_repeat_the_time_of_another_host(world):
    start_after_a_time(world, 600, run_seconds=lambda: 660)
    world.advance(600)
    other = world.start(600)
    other.exit_code = 1
    assert world.advance(640) == FAILED
    other.kill()
    world.delete()
    world.advance(200)
    assert list(world.runs.values()) == [1, 1]


def test_a_new_job_is_listed_at_once_and_is_overdue_if_its_process_dies(world):
    host = start_after_a_time(world, 3600)
    assert world.advance(15) == UNKNOWN
    job = world.job.to_json()
    assert (job["schedule"], job["claimed"]) == ("@every 3600s", None)
    assert job["note"] == "it has not run yet"
    assert world.job.record.progress.next_ms == 3_600_000 * (world.now // 3600 + 1)
    host.kill()
    assert world.advance(3600 + 360) == OVERDUE


def test_an_edited_schedule_is_shown_before_its_first_run(world):
    host = start_after_a_time(world, 86_400)
    world.advance(20)
    host.stop()
    host = world.start(20)
    world.advance(100)
    host.stop()
    world.start(86_400)
    world.advance(30)
    assert world.job.record.schedule == "@every 86400s"
    assert world.job.record.progress.next_ms % 86_400_000 == 0


def test_an_older_success_does_not_hide_a_newer_failure(world):
    start_after_a_time(world, 600, run_seconds=lambda: 1000)
    world.advance(620)
    world.start(600).exit_code = 1
    assert world.advance(1100) == FAILED
    assert world.job.record.progress.success_ms == min(world.runs)


@pytest.mark.parametrize("is_cron", [True, False])
def test_one_interrupted_run_is_shown_and_two_in_a_row_are_a_problem(world, is_cron):
    options = {"is_cron": is_cron, "run_seconds": lambda: 60}
    host = start_after_a_time(world, 3600, **options)
    assert world.advance(2 * 3600 - 600) == OK
    for state in UNKNOWN, STALLED:
        world.advance(3600 - world.now % 3600 + 30)
        host.stop() if is_cron else host.kill()
        host = world.start(3600, **options)
        assert world.advance(200) == state
        assert "the run on host" in (world.job.problem or world.job.note)
    assert world.advance(3400) == STALLED  # during the next run
    assert world.advance(100) == OK


def test_a_restored_job_is_not_ok_and_is_overdue_if_no_host_returns(world):
    host = world.start(600)
    world.advance(1300)
    host.kill()
    world.restore(world.backup())
    assert world.states(3500) == {UNKNOWN}
    assert world.advance(200) == OVERDUE


def test_a_clock_that_is_ahead_records_no_success_for_a_time_that_is_still_to_come(world):
    world.start(600, skew=3600)
    assert world.advance(1300) in {OK, UNKNOWN}
    assert world.runs
    assert world.job.record.progress.success_ms is None


@pytest.mark.parametrize("skew", [-3600, 3600])
def test_a_wrong_clock_makes_no_job_late(world, skew):
    world.start(600, skew=skew, run_seconds=lambda: 300)
    assert world.states(2000).isdisjoint(PROBLEMS)


@pytest.mark.parametrize("is_cron", [True, False])
def test_a_frequent_job_writes_its_outcome_once_a_minute_and_says_so(world, is_cron):
    world.start(10, is_cron=is_cron)
    world.advance(600)
    assert world.writes <= len(world.runs) + 11
    notes = {world.advance(10) and world.job.note for _ in range(6)}
    assert any("once a minute" in note for note in notes if note)


def test_a_frequent_job_with_a_stuck_lock_writes_little_more_than_its_claims(world):
    world.lock_holder = object()
    world.start(10, has_lock=True)
    assert world.advance(3000) == STALLED
    assert world.writes <= len(world.runs) + 16
