"""Servers of ``exec`` that crash after their trial, or cannot use the last good keys."""

import contextlib

import pytest

from anchor.conventions.rollouts import host_states, state_of
from anchor.delivery.probation import PROBATION_SECONDS
from tests.delivery.rollout.simulation import World
from tests.seeds import FIRST_SEED


@pytest.fixture(params=range(FIRST_SEED, FIRST_SEED + 2))
def world(request):
    """Four hosts that run the value "one"."""
    with contextlib.closing(World(request.param)) as world:
        for _ in range(4):
            world.add(is_exec=True)
        world.settle()
        yield world


def change(world, value, seconds=0):
    world.put(value)
    world.settle()
    world.now += seconds


def having(world, value):
    return [each for each in world.running if each.confirmed == value]


def crash_all(world, value):
    for each in having(world, value):
        each.crash()
        world.run(world.random.choice([0, 30, 300]))
    world.settle()


def state(world):
    statuses = world.statuses.values()
    return state_of(host_states(statuses, world.read_attempts(), world.keys().digests))


@pytest.mark.parametrize(("reached", "remedy"), [(1, "one"), (2, "two"), (4, "one"), (4, "two")])
def test_a_crash_stops_the_rollout_and_crashed_hosts_return(world, reached, remedy):
    world.put("late")
    world.run_until(lambda: len(having(world, "late")) == reached)
    having(world, "late")[0].crash()
    world.settle()
    assert len(having(world, "late")) <= reached  # One more turn may have begun.
    crash_all(world, "late")
    assert (world.contents(), world.states()) == (["one"] * 4, ["failed", *["held"] * 3])
    change(world, remedy)
    assert (world.contents(), state(world)) == ([remedy] * 4, "current")


def test_an_unrelated_crash_is_reported_and_restarts_no_other_server(world):
    change(world, "two")
    crashed, *others = world.running
    loads = [each.loads for each in others]
    crashed.crash()
    world.settle()
    assert (crashed.confirmed, state(world)) == ("one", "failed")
    world.retry()
    world.settle()
    assert (world.contents(), state(world)) == (["two"] * 4, "current")
    assert [each.loads for each in others] == loads


@pytest.mark.parametrize("changes", [{}, {"two": PROBATION_SECONDS}, {"two": 20, "one": 0}])
def test_a_crash_with_established_keys_rolls_nothing_back(world, changes):
    value = "one"
    for value, seconds in changes.items():
        change(world, value, seconds)
    crash_all(world, value)
    assert (world.contents(), state(world)) == ([value] * 4, "current")


def test_the_probation_lasts_as_long_as_a_slow_rollout(world):
    world.put("late")
    [first] = world.run_until(lambda: having(world, "late"))
    for _ in range(5):
        for _ in range(30):
            first.process.switch()
        world.now += PROBATION_SECONDS / 2
    first.crash()
    world.settle()
    assert (world.contents(), state(world)) == (["one"] * 4, "failed")


@pytest.mark.parametrize(("seconds", "good"), [(5, "one"), (60, "two")])
def test_keys_in_probation_are_good_if_they_outlasted_those_that_crashed(world, seconds, good):
    change(world, "two", seconds)
    change(world, "late", 15)
    crash_all(world, "late")
    assert world.contents() == [good] * 4


def test_a_crash_overrules_the_good_keys_of_a_later_failure(world):
    change(world, "late")
    change(world, "bad")
    crash_all(world, "late")
    assert (world.contents(), state(world)) == (["one"] * 4, "failed")


@pytest.mark.parametrize("newest", ["two", "bad", "invalid"])
def test_servers_start_after_a_crash_even_if_the_last_good_keys_are_lost(world, newest):
    change(world, "two")
    world.compact()
    change(world, newest)
    crash_all(world, "two")
    assert world.contents() == ["two"] * 4


@pytest.mark.parametrize(("usable", "result"), [("two", "current"), ("one", "failed")])
def test_hosts_alternate_between_the_last_good_keys_and_the_newest(world, usable, result):
    world.put("two")
    world.run_until(lambda: any(each.is_reloading for each in world.running))
    for each in world.running:
        each.kill()
        each.unusable = {"one", "two"}
        each.start()
    world.settle()
    for each in world.running:
        each.unusable.remove(usable)
    world.settle()
    assert (world.contents(), state(world)) == ([usable] * 4, result)


@pytest.mark.parametrize(
    ("restarts", "value", "result"), [(2, "one", "failed"), (3, "two", "current")]
)
def test_restarts_neither_end_nor_extend_the_probation(world, restarts, value, result):
    change(world, "two")
    for _ in range(restarts):
        for each in world.running:
            each.stop()
            each.start()
        world.settle()
        world.now += PROBATION_SECONDS / 3
    crash_all(world, "two")
    assert (world.contents(), state(world)) == ([value] * 4, result)


def replace_hosts_in_first_turn(world, unusable=()):
    world.put("two")
    world.run_until(lambda: any(each.is_reloading for each in world.running))
    for each in world.running:
        each.kill()
        world.add(is_exec=True, unusable=unusable)
    world.settle()


def test_hosts_with_new_names_that_need_the_newest_keys_complete_the_rollout(world):
    replace_hosts_in_first_turn(world, unusable={"one"})
    assert (len(having(world, "two")), state(world)) == (4, "current")


@pytest.mark.parametrize(
    ("seconds", "value", "result"), [(15, "two", "current"), (PROBATION_SECONDS, "one", "failed")]
)
def test_an_early_crash_with_the_last_good_keys_outweighs_a_death(world, seconds, value, result):
    replace_hosts_in_first_turn(world)
    world.now += seconds
    having(world, "one")[0].crash()
    world.settle()
    assert (len(having(world, value)), state(world)) == (4, result)
