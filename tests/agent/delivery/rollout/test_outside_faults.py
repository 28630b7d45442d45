"""Checks the two guarantees of the probation, with servers that also crash for other reasons."""

import contextlib
from functools import partial

import pytest

from anchor.agent.delivery.probation import PROBATION_SECONDS
from tests.agent.delivery.rollout.simulation import World
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled

SEEDS = [
    pytest.param(FIRST_SEED + each, marks=[pytest.mark.extended] if each >= scaled(6) else [])
    for each in range(60)
]


@pytest.fixture(params=SEEDS)
def world(request):
    """Three hosts, of which some have passed their trial with "two"."""
    with contextlib.closing(World(request.param)) as world:
        for _ in range(3):
            world.add(is_exec=True, is_renamed=request.param % 2 == 1)
        world.settle()
        world.put("two")
        reached = world.random.randint(1, 3)
        world.run_until(lambda: world.contents().count("two") >= reached)
        yield world


def inject_fault(world, max_seconds_without_start=120):
    """Kill a server, or stop a database that servers need either at their start or later."""
    choice = world.random.choice
    if choice([True, False]):
        choice(world.running).crash("killed")
    else:
        lifetimes, world.lifetimes = world.lifetimes, {"one": 10, "two": 10}
        world.elapse(10)
        # A failure during a turn needs an operator, so the running one ends first.
        world.run_until(lambda: not world.queue)
        world.unusable = choice([(), ("one", "two")])
        seconds = choice([10, 20, 40, 120])
        world.elapse(min(seconds, max_seconds_without_start) if world.unusable else seconds)
        world.lifetimes, world.unusable = lifetimes, ()
    world.elapse(choice([0, 10, 60]))


def test_a_good_change_reaches_every_host_once_the_faults_end(world):
    for _ in range(world.random.randint(1, 4)):
        inject_fault(world)
    world.elapse(5000, step=100)
    assert (world.contents(), world.state(), world.attempts) == (["two"] * 3, "current", {})


def test_a_bad_change_stops_at_its_first_crash_and_its_hosts_serve_again(world):
    world.lifetimes = {"two": world.random.choice([20, 60, 250])}
    world.having("two")[0].crash()
    world.settle()  # One more turn may have begun.
    world.changes.clear()
    world.elapse(world.random.choice([0, 30, 100]))
    # The probation goes on while no server can start, so the next crash must still fall within it.
    inject_fault(world, PROBATION_SECONDS - world.lifetimes["two"] - 10)
    world.elapse(300)  # A longer step could delay a crash until the probation is over.
    world.elapse(9000, step=100)
    assert world.changes.count("two") <= 3, "more servers were given the change than its retries"
    loads = [each.loads for each in world.running]
    world.elapse(100_000, step=20_000)
    assert (world.contents(), world.state()) == (["one"] * 3, "failed")
    assert [each.loads for each in world.running] == loads


def test_a_kill_in_each_comparison_does_not_clear_a_bad_change(world):
    world.lifetimes = {"two": 60}
    world.having("two")[0].crash()
    world.settle()
    world.changes.clear()
    kills = 0
    for _ in range(40):
        world.elapse(60, step=60)
        returned = [each for each in world.having("one") if each.loaded_at == world.now]
        if returned and kills < 4:
            returned[0].crash("killed")
            kills += 1
    world.elapse(9000, step=100)
    assert (world.contents(), world.state(), kills) == (["one"] * 3, "failed", 4)
    assert world.changes.count("two") <= 3, "more servers were given the change than its retries"


def test_later_changes_do_not_hide_a_bad_one(world):
    """They keep the bad key. The last may be taken back, because it seems to be the cause."""
    choice = world.random.choice
    values = choice([["three"], ["three", "four"], ["three", "two"]])
    world.lifetimes = dict.fromkeys(["two", *values], choice([20, 60, 250]))
    for value in values:
        world.elapse(choice([0, 0, 30]))
        world.put(value)
        first, *_ = world.run_until(partial(world.having, value))
    world.run(choice([30, 300]))
    first.crash()
    world.settle()
    world.changes.clear()
    world.elapse(600, step=20)
    world.elapse(9000, step=100)
    assert (world.contents(), world.state()) == (["one"] * 3, "failed")
    assert world.changes.count(value) <= 3, "more servers were given the change than its retries"
