"""What operators do to a fleet, one case at a time, in the simulation."""

import contextlib

import pytest

from tests.agent.delivery.rollout.simulation import World
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled


@pytest.fixture(params=range(scaled(2)))
def world(request):
    """Three hosts that run the value "one"."""
    with contextlib.closing(World(FIRST_SEED + request.param)) as world:
        for _ in range(3):
            world.add()
        world.settle()
        yield world


def change(world, value, key="v"):
    world.put(value, key)
    world.settle()


def reloading(world):
    return world.run_until(lambda: [each for each in world.running if each.is_reloading])[0]


@pytest.mark.parametrize("kind", ["bad", "fatal"])
def test_later_writes_bring_a_bad_value_to_no_other_host(world, kind):
    for number in range(3):
        change(world, f"{kind}{number}")
        change(world, str(number), key="unused")
    assert (len(world.reached), world.contents()) == (1, ["one"] * 3)
    assert world.states() == ["failed" if kind == "bad" else "broken", "held", "held"]


def test_an_unused_write_releases_nothing_after_the_failed_host_has_left(world):
    change(world, "bad")
    world.machines[min(world.reached)].stop()
    world.put("", key="unused")
    world.compact()
    world.settle()
    assert (len(world.reached), world.states()) == (1, ["held", "held"])


@pytest.mark.parametrize("file", [None, "default"])
def test_a_new_host_that_fails_blocks_neither_newcomers_nor_changes(world, file):
    broken = world.add(is_broken=True, confirmed=file)
    world.settle()
    later = world.add(confirmed=file)
    world.settle()
    assert later.confirmed == "one"
    change(world, "two")
    assert world.states() == ["broken", *["current"] * 4]
    broken.is_broken = False
    world.settle()
    assert world.contents() == ["two"] * 5


def test_a_stop_during_a_turn_withdraws_the_attempt(world):
    world.put("two")
    reloading(world).stop()
    world.settle()
    assert world.contents() == ["two"] * 2


def test_a_bad_template_stops_at_one_host_and_the_corrected_one_is_applied(world):
    for template, content in ("bad {}", "one"), ("new {}", "new one"):
        for each in world.running:
            each.stop()
            each.template = template
            each.start()
        world.settle()
        assert (len(world.reached), world.contents()) == (1, [content] * 3)
    assert not world.attempts


def test_a_new_command_is_a_new_attempt(world):
    change(world, "bad")
    failed = world.machines[world.reached.pop()]
    for command, reached in ("reload", set()), ("restart", {failed.name}):
        failed.stop()
        failed.command = command
        failed.start()
        world.settle()
        assert world.reached == reached


def test_a_restore_to_the_middle_of_a_successful_rollout_reaches_all_hosts(world):
    world.put("two")
    reloading(world)
    backup = world.backup()
    world.settle()
    change(world, "three")
    world.restore(backup)
    world.settle()
    assert world.contents() == ["two"] * 3


def test_a_check_that_also_rejects_the_previous_content_blocks_no_other_host(world):
    world.running[0].fails_check = True
    change(world, "two")
    assert (world.contents(), world.states()[0]) == (["one", "two", "two"], "broken")


@pytest.mark.parametrize("remedy", ["repair", "retry"])
def test_a_broken_host_is_named_as_the_obstacle_until_a_repair_or_a_retry(world, remedy):
    world.put("two")
    broken = reloading(world)
    broken.is_broken = True
    world.settle()
    assert world.states() == ["broken", "held", "held"]
    assert world.statuses[broken.name].attempt in world.attempts
    if remedy == "retry":
        world.retry()
        world.wake_held_hosts()
    broken.is_broken = remedy == "retry"
    world.settle()
    assert world.contents().count("two") == 3 - broken.is_broken


@pytest.mark.parametrize("value", ["bad", "invalid"])
def test_a_host_starts_with_the_last_good_keys_while_any_revision_has_them(world, value):
    world.history.append(world.history[-1])  # a write to another prefix
    world.compact()
    change(world, value)
    first = world.add(is_exec=True)
    world.settle()
    world.compact()
    second = world.add(is_exec=True)
    world.settle()
    assert (first.confirmed, second.confirmed) == ("one", None)
    assert ("not in the history" if value == "bad" else "cannot render") in second.process.error


def test_a_retry_is_made_by_the_host_that_failed(world):
    change(world, "bad")
    failed = set(world.reached)
    for _ in range(3):
        world.reached.clear()
        world.retry()
        world.settle()
        assert world.reached == failed


def test_a_failed_host_whose_check_breaks_no_longer_goes_first(world):
    change(world, "bad")
    world.machines[min(world.reached)].fails_check = True
    change(world, "two")
    assert world.contents().count("two") == 2


def test_the_last_good_keys_include_the_newest_of_a_prefix_that_did_not_fail(world):
    change(world, "bad")
    world.put("own ", key="own/a")
    world.add(is_exec=True, own="own/a")
    world.settle()
    assert world.contents()[-1] == "own one"


@pytest.mark.parametrize("cause", ["key", "template"])
def test_a_host_with_a_fault_of_its_own_blocks_no_change_of_a_shared_prefix(world, cause):
    odd = world.add(own="own/a")
    world.settle()
    odd.template = "bad {}" if cause == "template" else "{}"
    change(world, "bad" if cause == "key" else "", key="own/a")
    for value in "two", "three", "four":
        change(world, value)
        assert world.contents() == [value, value, value, "one"]


def test_a_host_starts_with_what_others_run_if_the_version_before_a_death_is_lost(world):
    world.put("two")
    world.run_until(lambda: world.contents().count("two") == 2)
    reloading(world).kill()
    world.compact()
    world.add(is_exec=True)
    world.settle()
    assert world.contents() == ["two"] * 3


def test_a_failed_host_that_cannot_start_again_is_still_named_as_the_obstacle(world):
    change(world, "fatal")
    failed = world.machines[min(world.reached)]
    failed.is_exec = True
    failed.kill()
    failed.start()
    world.settle()
    assert world.statuses[failed.name].is_obstacle
