"""Which instances a floor keeps after a history of arrivals and departures."""

from datetime import UTC, datetime

import pytest

from anchor.conventions.floor import Event, is_taken, kept_instances, may_keep, parse_share
from anchor.conventions.instance_states import FAILING, HEALTHY, LOST, MAINTENANCE, InstanceState
from anchor.conventions.instances import Instance

STATES = {"up": HEALTHY, "lose": LOST, "fail": FAILING, "maintain": MAINTENANCE, "stop": None}


def kept(story, share="50%"):
    """Each letter is an instance. ``wait`` lets an hour pass, and ``compact`` drops the events."""
    now, events, states, started = 0, [], {}, {}
    for action, _, names in (step.partition(" ") for step in story.split(", ")):
        now += 3600 if action == "wait" else 1
        if action == "compact":
            events.clear()
        for name in names:
            if action == "up":
                started[name] = datetime.fromtimestamp(now, UTC)
            if action == "up" or states[name].state == HEALTHY:
                events.append(Event(name.encode(), action == "up", now))
            instance = Instance("web", name, name, 80, since=started[name])
            states[name] = InstanceState(name.encode(), instance, STATES[action], None)
    known = [each for each in states.values() if each.state]
    found = kept_instances(known, events, parse_share(share))
    assert may_keep(known, parse_share(share)) or not found
    return "".join(sorted(each.instance.id for each in found))


@pytest.mark.parametrize(
    ("story", "expected"),
    [
        ("up abcdef, lose abc", ""),
        ("up abcdef, wait, lose edcba", "ab"),
        ("up abcdef, fail abc, lose def", "def"),
        ("up abcdef, lose abcde, wait, lose f", "def"),
        ("up abcdef, lose abcde, wait, up a", "e"),
        ("up abcdef, lose abcde, wait, up ab, fail ab", "ab"),
        ("up abcdef, lose abcde, stop f, up f, stop f, up f", "de"),
        ("up abcdef, compact, lose abcde", "de"),
        ("up abcdef, wait, lose abcde, compact", "de"),
    ],
)
def test_the_most_recent_leavers_fill_the_floor(story, expected):
    assert kept(story) == expected


@pytest.mark.parametrize(
    ("story", "expected"),
    [
        ("up abcdef, stop abc, maintain de", ""),
        ("up abcdef, fail abcde, stop e, maintain d", "c"),
        ("up abcdef, lose abcde, up g", "e"),
        ("up abcdef, lose abcde, up gh", ""),
        ("up a, lose a, up a, lose a, up a", ""),
        ("up a, lose a, up b, lose b, up c, lose c, up d", ""),
        ("up ab, lose a, up c, lose b, up d, lose c", ""),
        ("up ab, lose ab, up cd, stop cd", ""),
        ("up abcdef, lose abc, wait, stop de", ""),
        ("up abcdef, lose ab, wait, lose cd, wait, lose ef", "f"),
        ("up a, wait, lose a, up b, wait, lose b, up c, compact", ""),
    ],
)
def test_stopped_replaced_and_long_lost_instances_do_not_count(story, expected):
    assert kept(story) == expected


@pytest.mark.parametrize(("share", "count"), [("0%", 0), (0.1, 1), ("10.5%", 2), ("100%", 10)])
def test_the_floor_is_rounded_up_exactly(share, count):
    assert len(kept("up abcdefghij, lose abcdefghij", share)) == count


@pytest.mark.parametrize("share", ["50", "101%", "-1%", 50, True, float("nan")])
def test_an_ambiguous_or_impossible_share_is_rejected(share):
    with pytest.raises(ValueError, match="such as 50%"):
        parse_share(share)


def is_taken_after(story):
    """All services use one address. Return whether ``web`` has lost it. A step takes 3 s."""
    now, events, states = 0, [], {}
    for action, *names in map(str.split, story.split(", ")):
        now += 3600 if action == "wait" else 3
        if action == "compact":
            events.clear()
        for name in names:
            key, old = f"{name}/a".encode(), states.get(name)
            if action == "up" or (old and old.state == HEALTHY):
                events.append(Event(key, action == "up", now, len(events) + 1))
            since = old.instance.since if action == "lose" else datetime.fromtimestamp(now, UTC)
            instance = Instance(name, "a", "a", 80, since=since)
            was_healthy = action == "up" or bool(old and old.was_healthy)
            states[name] = InstanceState(key, instance, STATES[action], None, "", was_healthy)
    return is_taken(states["web"], [each for each in states.values() if each.state], events)


@pytest.mark.parametrize("departure", ["lose web", "fail web"])
@pytest.mark.parametrize(
    "story",
    [
        "up web, {}, up api",
        "up web, {}, fail api",
        "up web, {}, fail api, lose api",
        "up web, {}, up api, fail api",
        "up web, {}, up api, maintain api",
        "up web, {}, up api, stop api",
        "up web, {}, up api, lose api",
        "up web, {}, up api, compact",
        "up web, {}, wait, up api, lose api, compact",
        "up web, {}, up api, compact, stop api",
        "up web, wait, up api, {}",
        "up web, wait, up api, {}, stop api",
        "up web, wait, up api, {}, wait, lose api",
        "up api, lose api, up web, {}, up api",
    ],
)
def test_an_address_belongs_to_the_service_that_registered_it_later(story, departure):
    assert is_taken_after(story.format(departure))


@pytest.mark.parametrize(
    "story",
    [
        "up web admin, fail web",
        "up web admin, fail web, fail admin",
        "up web admin, lose web, lose admin",
        "up web admin, lose web admin, compact",
        "up web, up admin, wait, fail web",
        "up web admin, wait, compact, fail web",
        "up web admin, wait, compact, fail web, fail admin",
        "up api, stop api, up web, lose web",
        "up api, lose api, up web, lose web",
        "up api, lose api, up web, lose web, compact",
        "up web, lose web, up api, lose api, up web, lose web",
    ],
)
def test_a_second_name_or_an_earlier_holder_does_not_take_an_address(story):
    assert not is_taken_after(story)
