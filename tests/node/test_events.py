"""The node's event log: numbering, retention and waiting."""

from __future__ import annotations

import logging
from collections.abc import Callable

import gevent
import pytest

from anchor.node.events import MAX_EVENTS_PER_KIND, Events

NOON = 1_800_000_000.25


@pytest.fixture
def events() -> Events:
    """Events of a node that was started at noon."""
    return Events(lambda: NOON)


def test_event_is_stored_with_its_fields_and_logged_once(
    events: Events, caplog: pytest.LogCaptureFixture
) -> None:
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


def test_after_returns_later_events_of_all_kinds_in_order(events: Events) -> None:
    for kind in ("node", "election", "node", "disk"):
        events.emit(kind, kind)
    first, *others = events.after(0)
    assert events.after(first.number) == others
    assert [event.kind for event in others] == ["election", "node", "disk"]
    assert events.after(events.last_number) == []


def test_restarted_node_continues_with_higher_numbers(events: Events) -> None:
    """A client that remembers a number from before the restart then misses nothing."""
    events.emit("node", "starts")
    later = Events(lambda: NOON + 1)
    later.emit("node", "starts again")
    assert [event.message for event in later.after(events.last_number)] == ["starts again"]


def test_number_from_the_future_returns_all_events(events: Events) -> None:
    """The clock was set back, and duplicates are better than no events at all."""
    events.emit("node", "starts")
    assert len(events.after(events.last_number + 1000)) == 1


def test_retention_is_per_kind(events: Events) -> None:
    events.emit("election", "became leader")
    for number in range(2 * MAX_EVENTS_PER_KIND):
        events.emit("snapshot", str(number))
    election, *snapshots = events.after(0)
    assert election.kind == "election"
    assert [event.message for event in snapshots] == [
        str(number) for number in range(MAX_EVENTS_PER_KIND, 2 * MAX_EVENTS_PER_KIND)
    ]


@pytest.mark.parametrize(
    ("action", "messages"),
    [
        (lambda events: events.emit("node", "hello"), ["hello"]),
        (lambda events: events.end(), []),
    ],
    ids=["event", "shutdown"],
)
def test_all_waiters_wake_on_an_event_or_on_shutdown(
    events: Events, action: Callable[[Events], None], messages: list[str]
) -> None:
    listeners = [gevent.spawn(events.await_after, 0, 60.0) for _ in range(3)]
    gevent.idle()
    action(events)
    with gevent.Timeout(5):
        gevent.joinall(listeners)
    received = [[event.message for event in listener.get()] for listener in listeners]
    assert received == [messages] * 3


def test_wait_returns_nothing_after_the_timeout(events: Events) -> None:
    with gevent.Timeout(5):
        assert events.await_after(0, 0.01) == []
