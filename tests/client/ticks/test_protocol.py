"""The promises of a job's record, on generated stories."""

from __future__ import annotations

from contextlib import closing

import pytest

from anchor.conventions.jobs import FAILED, LOST, OK, OVERDUE, PROBLEMS, RUNNING
from tests.client.ticks.simulation import World

PERIODS = (20, 60, 180, 420, 900)


@pytest.fixture
def world():
    with closing(World(1)) as world:
        yield world


def run_lengths(rng):
    longest = rng.choice((1, 40, 1500))
    return lambda: longest * rng.random()


def check_no_time_runs_twice(seed):
    with closing(World(seed, loss=0.05)) as world:
        rng, backups = world.rng, []

        def start():
            world.start(
                rng.choice(PERIODS), grace=rng.choice((300, 3600)), run_seconds=run_lengths(rng),
                skew=rng.choice((0, 0, 0, 3, -3, -500)), is_old=rng.random() < 0.2,
            )  # fmt: skip

        start()
        for _ in range(12):
            backups.append(world.backup())
            world.advance(400 * rng.random())
            if rng.random() < 0.4:
                world.restore(rng.choice(backups[-3:]))
            hosts = [host for host in world.hosts if not host.is_stopped]
            if len(hosts) > rng.choice((0, 2)):
                host = rng.choice(hosts)
                rng.choice((host.stop, host.kill))()
            start()
        assert max(world.runs.values()) == 1, f"seed {seed}"
        assert not world.has_erased_claim, f"seed {seed}"


def check_a_healthy_job_never_warns(seed):
    with closing(World(seed, loss=0.02)) as world:
        rng = world.rng
        period, backups = rng.choice(PERIODS), []
        options = {"has_lock": rng.random() < 0.5, "is_cron": rng.random() < 0.8}
        options |= {"run_seconds": run_lengths(rng), "grace": rng.choice((60, 300))}
        if not options["is_cron"]:  # Nothing shows that a loop body is still running.
            options["run_seconds"] = lambda: 1
        hosts = [world.start(period, **options) for _ in range(rng.randint(1, 3))]
        if rng.random() < 0.3:
            world.start(period, is_old=True)
        for _ in range(8):
            states = world.states(700 * rng.random())
            assert states.isdisjoint(PROBLEMS), f"seed {seed}: {states}"
            event = rng.choice(("replace", "stop", "schedule", "restore"))
            if event == "schedule":
                period = rng.choice(PERIODS)
            if event in {"replace", "schedule"}:
                hosts.append(world.start(period, **options))
            if event in {"replace", "schedule", "stop"} and len(hosts) > 1:
                hosts.pop(0).stop()
            backups.append(world.backup())
            if event == "restore":
                world.advance(20)  # A cron that stops during an outage cannot record that.
                world.restore(rng.choice(backups))
        assert world.runs, f"seed {seed}"


CHECKS = [check_no_time_runs_twice, check_a_healthy_job_never_warns]


@pytest.mark.parametrize("check", CHECKS)
def test_a_sample_of_stories(check):
    for seed in range(16):
        check(seed)


@pytest.mark.extended
@pytest.mark.parametrize("check", CHECKS)
def test_many_stories(check):
    for seed in range(16, 1000):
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


def test_only_a_claim_brings_back_a_retired_job(world):
    world.start(3600, run_seconds=lambda: 100)
    world.advance(3600 - world.now % 3600 + 30)
    world.value, world.mod_revision = None, 0
    assert world.states(600) == {None}


@pytest.mark.parametrize("skew", [-3600, 3600])
def test_a_wrong_clock_makes_no_job_late(world, skew):
    world.start(600, skew=skew, run_seconds=lambda: 300)
    assert world.states(2000).isdisjoint(PROBLEMS)


def test_a_frequent_job_writes_its_outcome_once_a_minute(world):
    world.start(10)
    world.advance(600)
    assert world.writes <= len(world.runs) + 11
