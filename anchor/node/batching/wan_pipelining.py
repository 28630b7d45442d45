"""Overlaps rounds of writes and reads when the latency between members is high.

Theory of operation
===================

Within one data centre, the duration of a round is mostly processing time. Overlapping rounds would
only add work, so one runs at a time and later requests share the next (``policy.py``).

Between distant sites the duration is mostly network latency, and waiting for the previous round
would raise a request's latency by 50%. So from a round trip of FAR_SECONDS on, a round starts every
few milliseconds regardless of those in flight. That interval still batches requests and costs
little CPU time.

The round trip is the shortest recent ping (``transport.link``). Pings are also slow on an
overloaded machine, so a node whose own timers are late by a comparable time treats its peers as
near.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from anchor.replica.replica import ROUNDS_IN_FLIGHT
from anchor.system.loopback import is_loopback

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from anchor.raft import Configuration, Raft
    from anchor.replica.batch_policy import Pace
    from anchor.replica.replica import Replica
    from anchor.transport import Transport

FAR_SECONDS = 0.02
SPACING_SECONDS = 0.004  # the minimum interval between rounds
ROUNDS_ON_THE_WAY = 100  # the target for very long round trips
MAX_ROUNDS = 2 * ROUNDS_ON_THE_WAY  # forwarding tracks at least this many proposals
UNKNOWN_US = 1 << 40
LATENESS_SHARE = 0.2  # of the round trip; with more timer lag, the pings are not trusted
SMOOTHING = 1 / 16


def share_a_machine(configuration: Configuration) -> bool:
    """Whether the members' addresses say that all of them are on one machine."""
    addresses = {member.address for member in configuration.members.values()}
    hosts = {address.rpartition(":")[0].strip("[]") for address in addresses}
    return len(hosts) == 1 or all(map(is_loopback, hosts))


class Spaced:
    """Starts a round every ``interval_seconds``; if that is 0, defers to the wrapped policy.

    It calls ``recheck`` as ``Gathering`` does.
    """

    def __init__(
        self, pace: Pace, ask_again: Callable[[], None], clock: Callable[[], float] = time.monotonic
    ) -> None:
        self.spacing_seconds = 0.0
        self._pace = pace
        self._ask_again = ask_again
        self._clock = clock
        self._next_at = 0.0
        self.round_ended = pace.round_ended

    def may_begin(self, waiting: int) -> bool:
        """Whether to start a round with this many waiting requests."""
        if not self.spacing_seconds:
            return self._pace.may_begin(waiting)
        now = self._clock()
        if now < self._next_at:
            self._ask_again()
            return False
        self._next_at = now + self.spacing_seconds
        return True


class Distance:
    """Sets the policies' interval from the round-trip time. Call ``update`` periodically."""

    def __init__(self, replica: Replica, transport: Transport, paces: Iterable[Spaced]) -> None:
        self._replica = replica
        self._transport = transport
        self._paces = tuple(paces)
        self._late_seconds = 0.0  # a moving average

    def was_late(self, seconds: float) -> None:
        """Record how late one of this node's timers fired."""
        self._late_seconds += SMOOTHING * (seconds - self._late_seconds)

    def look(self) -> None:
        """Turn pipelining on or off according to the current round-trip time."""
        way_us = self._way_us(self._replica.raft)
        way_seconds = way_us / 1e6 if way_us < UNKNOWN_US else 0.0
        is_far = way_seconds >= max(FAR_SECONDS, self._late_seconds / LATENESS_SHARE)
        spacing = max(SPACING_SECONDS, way_seconds / ROUNDS_ON_THE_WAY) if is_far else 0.0
        for pace in self._paces:
            pace.spacing_seconds = spacing
        self._replica.let_overlap(MAX_ROUNDS if is_far else ROUNDS_IN_FLIGHT)

    def _way_us(self, raft: Raft) -> int:
        """Return the round trip to the leader plus that to a majority, as far as they are known.

        The majority is the one nearest to this node. The leader's may differ, but is hardly nearer.
        """
        if not raft.configuration.voters:
            return 0
        to_majority_us = -raft.configuration.quorum_value(lambda member: -self._us_to(member))
        return to_majority_us + (0 if raft.leader_id is None else self._us_to(raft.leader_id))

    def _us_to(self, member_id: str) -> int:
        if member_id == self._replica.raft.id:
            return 0
        return round(self._transport.distance_seconds(member_id) * 1e6) or UNKNOWN_US
