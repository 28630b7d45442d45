"""Lets the writes of several members share one round of replication, while this node is the leader.

Theory of operation
===================

Each member batches the writes of its own clients. If the leader proposed each batch on arrival,
it would get its own messages, and its own fsync on every member. So the leader holds a batch
until more than half of the *busy* members have sent one. It does not wait for all of them,
because then nobody would have work to do during an fsync.

A member is busy if its last batch was recent and had several writes, which a single client cannot
cause. A wait lasts for at most half of the time that the first member took from one batch to the
next. That is enough to bring two members into step, because one of them is always ahead of the
other by at most that much. A member that stays out of step rarely waits (``Backoff``).
Large forwarded batches gain little, and are not held.

To Raft, a held batch is like one that was delayed in the network.

With 64 clients, this saves 5 to 10% of a put's CPU time, and raises the rate by about 3%:
``python -m tests.benchmarks.special_cases shared-rounds``.
"""

from __future__ import annotations

import math
import time
from typing import TYPE_CHECKING

from anchor.node.requests.group_commit import MAX_EXPECTED_REQUESTS, MAX_WAIT_SECONDS, Backoff

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.replica.batch_policy import BatchPolicy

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
