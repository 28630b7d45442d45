"""The node's event log: numbering, retention and waiting."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

import gevent
import pytest

from anchor.node.events import MAX_EVENTS_PER_KIND, Events

if TYPE_CHECKING:
    from collections.abc import Callable

NOON = 1_800_000_000.25


@pytest.fixture
def events() -> Events:
    """Events of a node that was started at noon."""
    return Events(lambda: NOON)


def test_an_event_is_kept_and_logged_once(events: Events, caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level("INFO"):
        events.emit("disk", "the disk is full", logging.WARNING, free_bytes=7)
    (event,) = events.after(0)
    assert event.to_json() == {
        "number": int(NOON * 1000) + 1,
        "time": "2027-01-15T08:00:00.250Z",
        "kind": "disk",
        "message": "the disk is full",
        "free_bytes": 7,
    }
    assert caplog.record_tuples == [("anchor.disk", logging.WARNING, "the disk is full")]


def test_a_listener_gets_what_followed_the_last_it_has_seen(events: Events) -> None:
    for kind in ("node", "election", "node", "disk"):
        events.emit(kind, kind)
    first, *others = events.after(0)
    assert events.after(first.number) == others
    assert [event.kind for event in others] == ["election", "node", "disk"]
    assert events.after(events.last_number) == []


def test_a_restarted_node_goes_on_with_higher_numbers(events: Events) -> None:
    """A client that remembers a number from before the restart then misses nothing."""
    events.emit("node", "starts")
    later = Events(lambda: NOON + 1)
    later.emit("node", "starts again")
    assert [event.message for event in later.after(events.last_number)] == ["starts again"]


def test_a_number_that_is_yet_to_come_means_a_clock_was_set_back(events: Events) -> None:
    """The clock was set back, and duplicates are better than no events at all."""
    events.emit("node", "starts")
    assert len(events.after(events.last_number + 1000)) == 1


def test_the_newest_of_each_kind_are_kept(events: Events) -> None:
    events.emit("election", "became leader")
    for number in range(2 * MAX_EVENTS_PER_KIND):
        events.emit("snapshot", str(number))
    election, *snapshots = events.after(0)
    assert election.kind == "election"
    assert [event.message for event in snapshots] == [
        str(number) for number in range(MAX_EVENTS_PER_KIND, 2 * MAX_EVENTS_PER_KIND)
    ]


@pytest.mark.parametrize(
    ("happens", "messages"),
    [
        (lambda events: events.emit("node", "hello"), ["hello"]),
        (lambda events: events.end(), []),
    ],
    ids=["event", "shutdown"],
)
def test_who_waits_is_woken(
    events: Events, happens: Callable[[Events], None], messages: list[str]
) -> None:
    listeners = [gevent.spawn(events.await_after, 0, 60.0) for _ in range(3)]
    gevent.idle()
    happens(events)
    with gevent.Timeout(5):
        gevent.joinall(listeners)
    heard = [[event.message for event in each.get()] for each in listeners]
    assert heard == [messages] * 3


def test_a_wait_ends_when_its_time_is_up(events: Events) -> None:
    with gevent.Timeout(5):
        assert events.await_after(0, 0.01) == []
