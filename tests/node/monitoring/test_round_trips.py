"""Round-trip times measured from a leader's heartbeats."""

from __future__ import annotations

import pytest

from anchor.node.monitoring.stats import RoundTrips
from anchor.raft import AppendEntries, AppendEntriesResponse, Entry, EntryKind
from tests.support.clock import Clock


def heartbeat(read_round: int, entries: tuple[Entry, ...] = ()) -> AppendEntries:
    """Return a message from n1 to n2."""
    return AppendEntries(1, "n1", "n2", 0, 0, entries, 7, read_round, 1)


def response(read_round: int) -> AppendEntriesResponse:
    """Return n2's response to that round."""
    return AppendEntriesResponse(1, "n2", "n1", True, 0, 0, 0, 0, read_round, 1)


@pytest.fixture
def clock() -> Clock:
    return Clock()


@pytest.fixture
def trips(clock: Clock) -> RoundTrips:
    """The round trips of n1."""
    return RoundTrips(clock)


def test_heartbeat_responses_update_a_smoothed_estimate(trips: RoundTrips, clock: Clock) -> None:
    assert trips.seconds_to("n2") is None
    trips.sent([heartbeat(1)])
    clock.now += 0.008
    trips.received(response(1))
    assert trips.seconds_to("n2") == pytest.approx(0.008)
    trips.sent([heartbeat(2)])
    clock.now += 0.016
    trips.received(response(2))
    assert trips.seconds_to("n2") == pytest.approx(0.009)
    assert trips.durations["n2"].count == 2


def test_responses_to_earlier_messages_are_not_timed(trips: RoundTrips, clock: Clock) -> None:
    """A heartbeat is timed only if it is the first message of its round."""
    entry = Entry(1, 1, EntryKind.COMMAND, b"")
    trips.sent([heartbeat(1, (entry,)), heartbeat(1)])
    trips.received(response(1))
    assert trips.seconds_to("n2") is None
    trips.sent([heartbeat(3)])
    trips.received(response(2))
    assert trips.seconds_to("n2") is None
    clock.now += 0.25  # longer than the heartbeat interval
    trips.sent([heartbeat(4)])
    trips.received(response(3))
    assert trips.seconds_to("n2") == 0.25


def test_disconnection_drops_the_estimate_and_the_pending_heartbeat(
    trips: RoundTrips, clock: Clock
) -> None:
    trips.sent([heartbeat(1)])
    trips.received(response(1))
    trips.sent([heartbeat(2)])
    trips.disconnected("n2")
    assert trips.seconds_to("n2") is None
    clock.now += 10
    trips.sent([heartbeat(3)])
    trips.received(response(3))
    assert trips.seconds_to("n2") == 0


def test_reset_allows_round_numbers_to_repeat(trips: RoundTrips, clock: Clock) -> None:
    """A re-elected leader uses the same numbers again."""
    trips.sent([heartbeat(7)])
    trips.reset()
    clock.now += 10
    trips.sent([heartbeat(7)])
    trips.received(response(7))
    assert trips.seconds_to("n2") == 0


def test_follower_records_the_leaders_commit_index(trips: RoundTrips) -> None:
    trips.received(heartbeat(1))
    assert trips.leader_commit_index == 7
