"""Overlaps rounds of writes and reads when the latency between members is high.

Theory of operation
===================

Within one data centre, the duration of a round is mostly processing time. Overlapping rounds
would only add work, so one runs at a time and later requests share the next.

Between distant sites the duration is mostly network latency, and waiting for the previous round
would raise a request's latency by 50%. So from a round trip of FAR_SECONDS on, a round starts
every few milliseconds regardless of those in flight. That interval still batches requests and
costs little CPU time.

The round trip is the shortest recent ping (``transport.link``). Pings are also slow on an
overloaded machine, so a node whose own timers are late by a comparable time treats its peers as
near.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from anchor.replica.replica import ROUNDS_IN_FLIGHT

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from anchor.raft import Raft
    from anchor.replica.batch_policy import BatchPolicy
    from anchor.replica.replica import Replica
    from anchor.transport import Transport

FAR_SECONDS = 0.02
MIN_INTERVAL_SECONDS = 0.004  # the minimum interval between rounds
TARGET_ROUNDS_IN_FLIGHT = 100  # the target for very long round trips
MAX_ROUNDS = 2 * TARGET_ROUNDS_IN_FLIGHT  # forwarding tracks at least this many proposals
UNKNOWN_US = 1 << 40
MAX_LAG_SHARE = 0.2  # of the round trip; with more timer lag, the pings are not trusted
SMOOTHING = 1 / 16


class IntervalPolicy:
    """Starts a round every ``interval_seconds``; if that is 0, defers to the wrapped policy.

    It calls ``recheck`` as ``GroupCommitPolicy`` does.
    """

    def __init__(
        self,
        policy: BatchPolicy,
        recheck: Callable[[], None],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self.interval_seconds = 0.0
        self._policy = policy
        self._recheck = recheck
        self._clock = clock
        self._next_at = 0.0
        self.round_ended = policy.round_ended

    def may_begin(self, waiting: int) -> bool:
        """Whether to start a round with this many waiting requests."""
        if not self.interval_seconds:
            return self._policy.may_begin(waiting)
        now = self._clock()
        if now < self._next_at:
            self._recheck()
            return False
        self._next_at = now + self.interval_seconds
        return True


class WanPipelining:
    """Sets the policies' interval from the round-trip time. Call ``update`` periodically."""

    def __init__(
        self, replica: Replica, transport: Transport, policies: Iterable[IntervalPolicy]
    ) -> None:
        self._replica = replica
        self._transport = transport
        self._policies = tuple(policies)
        self._lag_seconds = 0.0  # a moving average

    def record_timer_lag(self, seconds: float) -> None:
        """Record how late one of this node's timers fired."""
        self._lag_seconds += SMOOTHING * (seconds - self._lag_seconds)

    @property
    def far_seconds(self) -> float:
        """The shortest round trip that indicates distance, and not this node's load."""
        return max(FAR_SECONDS, self._lag_seconds / MAX_LAG_SHARE)

    def update(self) -> None:
        """Turn pipelining on or off according to the current round-trip time."""
        round_trip_us = self._round_trip_us(self._replica.raft)
        round_trip_seconds = round_trip_us / 1e6 if round_trip_us < UNKNOWN_US else 0.0
        is_far = round_trip_seconds >= self.far_seconds
        interval = (
            max(MIN_INTERVAL_SECONDS, round_trip_seconds / TARGET_ROUNDS_IN_FLIGHT)
            if is_far
            else 0.0
        )
        for policy in self._policies:
            policy.interval_seconds = interval
        self._replica.set_max_rounds(MAX_ROUNDS if is_far else ROUNDS_IN_FLIGHT)

    def _round_trip_us(self, raft: Raft) -> int:
        """Return the round trip to the leader plus that to a majority, as far as they are known.

        The majority is the one nearest to this node. The leader's may differ, but is hardly nearer.
        A degraded leader waits only for the holders.
        """
        if not raft.configuration.voters:
            return 0
        if raft.sole_holders:
            return max(map(self._ping_us, raft.sole_holders))
        to_majority_us = -raft.configuration.quorum_value(lambda member: -self._ping_us(member))
        return to_majority_us + (0 if raft.leader_id is None else self._ping_us(raft.leader_id))

    def _ping_us(self, member_id: str) -> int:
        if member_id == self._replica.raft.id:
            return 0
        return round(self._transport.min_rtt_seconds(member_id) * 1e6) or UNKNOWN_US
