"""Decides when the next round of writes or of linearizable reads starts (group commit).

The first policies wait for returning clients, and for the event loop to drain its sockets.
``SharedRounds`` makes the leader wait for the writes of other members. ``WanPipelining`` instead
overlaps rounds when members are far apart.
"""

from __future__ import annotations

import math
import time
from typing import TYPE_CHECKING, Any

from gevent import get_hub

from anchor.node.sync import Timer
from anchor.replica.replica import ROUNDS_IN_FLIGHT

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from anchor.raft import Raft
    from anchor.replica.batch_policy import BatchPolicy
    from anchor.replica.replica import Replica
    from anchor.transport import Transport

# The group-commit policy: when to start the next round of writes, or of read-index requests.
#
# Theory of operation
# ===================
#
# Clients that get their responses together send their next requests together, while other requests
# have been queueing since the round began. Starting the next round at once would split the clients
# into two alternating groups, each with its own messages and fsync; with 16 clients that costs a
# third of the throughput. So the next round waits until nearly all clients of the last round have
# returned, or until no request has arrived for a while. It waits for at most half the duration of a
# round, because by then as many unrelated requests would have arrived.
#
# Some clients do not return soon, or send their next request to another member. A wait that brings
# back no more than half of them is fruitless, and the next rounds start immediately
# (``Backoff``). So fruitless waits are rare, and a single client never waits.

MAX_EXPECTED_REQUESTS = 96  # with this many writes, the fixed cost of a round is negligible
QUIET_SECONDS = 0.001  # without a new request
MAX_WAIT_SECONDS = 0.01  # in total


class GroupCommitPolicy:
    """The batch policy of one node's writes, or of its reads.

    When it delays a round it calls ``recheck``, which must arrange for ``may_begin`` to be called
    again within QUIET_SECONDS. An earlier call is harmless.
    """

    def __init__(
        self, recheck: Callable[[], None], clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._recheck = recheck
        self._clock = clock
        self._expected = 0  # the number of requests worth waiting for
        self._started_at = 0.0
        self._wait_until = 0.0
        self._quiet_at = 0.0  # when the wait ends, unless the count has grown
        self._last_count = -1  # the count at the last check; -1 before the first
        self._useful_count = 0  # a wait that ends with fewer requests was fruitless
        self._backoff = Backoff()

    def round_ended(self, completed: int, waiting: int) -> None:
        """Record how many requests have just completed, and how many are already waiting."""
        clients = completed + waiting
        self._expected = min(clients - clients // 10, MAX_EXPECTED_REQUESTS)
        self._useful_count = waiting + completed // 2 + 1
        now = self._clock()
        self._wait_until = now + min(MAX_WAIT_SECONDS, (now - self._started_at) / 2)
        self._last_count = -1

    def may_begin(self, waiting: int) -> bool:
        """Return whether to start a batch of this many waiting requests now.

        True records the start of the round, so the caller must start it.
        """
        if waiting < self._expected:
            if self._is_worth_waiting(waiting):
                return False
        elif self._last_count >= 0:
            self._backoff.wait_ended(was_useful=True)
        self._expected = 0
        self._started_at = self._clock()
        return True

    def _is_worth_waiting(self, waiting: int) -> bool:
        if self._backoff.skips_wait():
            return False
        now = self._clock()
        if self._last_count < 0 and now >= self._wait_until:
            return False  # the last round ended long ago
        if now >= self._wait_until or (now >= self._quiet_at and waiting == self._last_count):
            self._backoff.wait_ended(was_useful=waiting >= self._useful_count)
            return False
        if self._last_count < 0 or now >= self._quiet_at:
            self._last_count = waiting
            self._quiet_at = now + QUIET_SECONDS
        self._recheck()
        return True


# Keeps a batch policy from waiting again and again for requests that do not come.

MAX_IMMEDIATE_ROUNDS = 256


class Backoff:
    """Counts the rounds that start without a wait, because an earlier wait was fruitless.

    Their number doubles with each fruitless wait, and a useful wait divides it by four.
    """

    def __init__(self) -> None:
        self._immediate_rounds = 0
        self._next_rounds = 1

    def skips_wait(self) -> bool:
        """Return whether a round that would wait must start at once, and count that round."""
        if not self._immediate_rounds:
            return False
        self._immediate_rounds -= 1
        return True

    def wait_ended(self, *, was_useful: bool) -> None:
        """Record the outcome of a wait."""
        if was_useful:
            self._next_rounds = max(1, self._next_rounds // 4)
        else:
            self._immediate_rounds = self._next_rounds
            self._next_rounds = min(2 * self._next_rounds, MAX_IMMEDIATE_ROUNDS)


# Delays a round until the event loop has read everything that has arrived.
#
# Requests that are still in socket buffers would otherwise need a round, and an fsync, of their
# own. With 64 clients this raises write throughput by up to 20%.

MAX_IDLE_WAIT_SECONDS = 0.003  # the longest wait for an event loop that is never idle


class IdleFlushPolicy:
    """A batch policy that waits for another policy, and then for the event loop to be idle.

    ``recheck`` must arrange for ``may_begin`` to be called soon. A single request never waits.
    """

    def __init__(
        self,
        policy: BatchPolicy,
        recheck: Callable[[], None],
        max_wait_seconds: float | None = None,
    ) -> None:
        self._policy = policy
        self._recheck = recheck
        self._watcher: Any = get_hub().loop.idle()
        # The loop runs no idle watchers while every iteration has events.
        self._timer = Timer(max_wait_seconds or MAX_IDLE_WAIT_SECONDS, self._end_wait)
        self._has_waited = False
        self.round_ended = policy.round_ended

    def may_begin(self, waiting: int) -> bool:
        """Whether to start a round with this many waiting requests."""
        if self._watcher.active:
            return False
        if self._has_waited:
            self._has_waited = False
            return True
        if not self._policy.may_begin(waiting):
            return False
        if waiting == 1:
            return True
        self._watcher.start(self._end_wait)
        self._timer.set()
        return False

    def _end_wait(self) -> None:
        if self._watcher.active:  # the timer may be left over from the previous round
            self._watcher.stop()
            self._has_waited = True
            self._recheck()


# Lets the writes of several members share one round of replication, while this node is the leader.
#
# Theory of operation
# ===================
#
# Each member batches the writes of its own clients. If the leader proposed each batch on arrival,
# it would get its own messages, and its own fsync on every member. So the leader holds a batch
# until more than half of the *busy* members have sent one. It does not wait for all of them,
# because then nobody would have work to do during an fsync.
#
# A member is busy if its last batch was recent and had several writes, which a single client cannot
# cause. A wait lasts for at most half of the time that the first member took from one batch to the
# next. That is enough to bring two members into step, because one of them is always ahead of the
# other by at most that much. A member that stays out of step rarely waits (``Backoff``).
# Large forwarded batches gain little, and are not held.
#
# To Raft, a held batch is like one that was delayed in the network.

MAX_HELD_BYTES = 256 << 10
MAX_CYCLE_SECONDS = 0.1  # a member whose batches are further apart is not busy
_LOCAL = ""  # stands for this node among the member IDs


class SharedRounds:
    """The batch policy of this node's writes, which also holds the forwarded ones.

    ``is_active`` returns whether batches may be held at all. ``recheck`` must arrange for ``poll``
    to be called within about a millisecond, and ``wake`` for the replica to run soon.
    """

    def __init__(
        self,
        policy: BatchPolicy,
        is_active: Callable[[], bool],
        recheck: Callable[[], None],
        wake: Callable[[], None],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self.round_ended = policy.round_ended
        self._policy = policy
        self._is_active = is_active
        self._recheck = recheck
        self._wake = wake
        self._clock = clock
        self._backoffs: dict[str, Backoff] = {}  # by the member that arrives first
        self._busy: dict[str, float] = {}  # when each one's last batch was proposed
        self._arrived: dict[str, int] = {}  # the number of waiting writes, by member
        self._held: list[Callable[[], None]] = []
        self._held_bytes = 0
        self._expected = 0  # the number of members that the next round waits for
        self._wait_until = 0.0
        self._is_local_due = False  # the round has started, and the replica has yet to join it

    def may_begin(self, waiting: int) -> bool:
        """Whether to start a round with this many waiting writes of this node's clients."""
        if not self._is_local_due and _LOCAL not in self._arrived:
            if not self._policy.may_begin(waiting):
                return False
            if not self._may_be_held(waiting):
                return True
            self._arrive(_LOCAL, waiting)
        is_due, self._is_local_due = self._is_local_due, False
        return is_due

    def add(
        self, member_id: str, writes: int, size_bytes: int, propose: Callable[[], None]
    ) -> None:
        """Call ``propose`` for a member's writes, now or when the round starts, in order."""
        if not self._may_be_held(writes):
            propose()
            return
        self._held.append(propose)
        self._held_bytes += size_bytes
        self._arrive(member_id, writes)

    def poll(self) -> None:
        """Start the round if its wait has timed out."""
        if not self._arrived:
            return
        if self._clock() < self._wait_until:
            self._recheck()
        else:
            self._start_round()
            self._wake()

    def _may_be_held(self, writes: int) -> bool:
        """Return whether a batch joins a wait or may begin one, which a single write never does."""
        return writes > 1 or bool(self._arrived)

    def _arrive(self, member_id: str, writes: int) -> None:
        arrived = self._arrived
        if not arrived:
            self._plan_wait(member_id)
        arrived[member_id] = arrived.get(member_id, 0) + writes
        if len(arrived) < self._expected and not self._is_full:
            self._recheck()
        else:
            self._start_round()

    @property
    def _is_full(self) -> bool:
        writes = sum(self._arrived.values())
        return writes >= MAX_EXPECTED_REQUESTS or self._held_bytes >= MAX_HELD_BYTES

    def _plan_wait(self, member_id: str) -> None:
        now = self._clock()
        cycle_seconds = now - self._busy.pop(member_id, -math.inf)
        since = now - min(2 * cycle_seconds, MAX_CYCLE_SECONDS)
        self._busy = {member: at for member, at in self._busy.items() if at > since}
        if not (self._busy and cycle_seconds < MAX_CYCLE_SECONDS and self._is_active()):
            return
        members = member_id, *self._busy
        self._backoffs = {each: self._backoffs.get(each) or Backoff() for each in members}
        if not self._backoffs[member_id].skips_wait():
            self._expected = len(members) // 2 + 1
            self._wait_until = now + min(cycle_seconds / 2, MAX_WAIT_SECONDS)

    def _start_round(self) -> None:
        arrived, held = self._arrived, self._held
        if self._expected and not self._is_full:
            self._backoffs[next(iter(arrived))].wait_ended(was_useful=len(arrived) > 1)
        now = self._clock()
        for member_id, writes in arrived.items():
            if writes > 1 and self._held_bytes < MAX_HELD_BYTES:
                self._busy[member_id] = now
        self._is_local_due |= _LOCAL in arrived
        self._arrived, self._held, self._held_bytes, self._expected = {}, [], 0, 0
        for propose in held:
            propose()


# Overlaps rounds of writes and reads when the latency between members is high.
#
# Theory of operation
# ===================
#
# Within one data centre, the duration of a round is mostly processing time. Overlapping rounds
# would only add work, so one runs at a time and later requests share the next.
#
# Between distant sites the duration is mostly network latency, and waiting for the previous round
# would raise a request's latency by 50%. So from a round trip of FAR_SECONDS on, a round starts
# every few milliseconds regardless of those in flight. That interval still batches requests and
# costs little CPU time.
#
# The round trip is the shortest recent ping (``transport.link``). Pings are also slow on an
# overloaded machine, so a node whose own timers are late by a comparable time treats its peers as
# near.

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
