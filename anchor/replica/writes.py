"""The writes of this node's own clients, from the moment they are gathered until they are applied.

Theory of operation
===================

While one round of batches is on its way, the next one gathers: group commit. A batch is one log
entry. It carries this node's ``origin``, drawn anew at each start, and a number
that rises; the state machine applies a batch only if its number is above the last one it applied
of that origin. Three things follow.

- A batch may be handed out again, to the same leader or to the next, whenever its fate is in
  doubt: the log may hold it twice, the state machine applies it once.
- Whoever gathered a batch learns its fate by applying the log, as leader or as follower alike. The
  leader need not answer at all, unless it refuses.
- A batch that comes by as *replayed* while its clients still wait was overtaken by a higher number
  of this node's own, was never applied, and never will be under its number: it is gathered anew.

A snapshot that takes the place of the log says the number of the last batch it includes. What
comes after that goes on. What comes before was applied, or overtaken, and the snapshot does not say
which: gathered anew it could be applied twice. So its clients are told that it is not known; those
that write in a session, or with an idempotency key, may send it again and learn it.

Small writes and *bulk* writes, which store or replace a large value, gather in separate lanes and
travel in separate rounds. So a lease renewal never queues behind a burst of large values, and the
caller can hold back bulk writes alone.

A write that runs out of time answers ``commit_unknown`` if it was ever handed to a leader that did
not refuse it, else ``no_leader``, which is a promise that nothing happened.

Nothing here knows greenlets or clocks: waiters are whatever has ``deadline`` and ``resolve``.
"""

from __future__ import annotations

import math
from collections import deque
from typing import TYPE_CHECKING, Protocol

from anchor.fsm import CloseSession, encode_batch, encode_command
from anchor.replica.batch_policy import ImmediatePolicy
from anchor.replica.errors import (
    CommitUnknown,
    NodeError,
    NoLeader,
    Overloaded,
    PermissionsChanged,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Hashable, Iterable, Sequence

    from anchor.fsm import BatchOutcome
    from anchor.replica.batch_policy import BatchPolicy


class Pending(Protocol):
    """A request that waits: :class:`anchor.node.sync.Waiter`, or a test's stand-in."""

    deadline: float

    def resolve(self, outcome: object) -> None:
        """Decide it; a NodeError means it failed. Called once."""


class _Expired:
    """Stands where somebody waited until its time was up, while the others of its batch go on."""

    deadline = -math.inf

    def resolve(self, outcome: object) -> None:
        """Tell nobody."""


_EXPIRED = _Expired()


class _EveryKey(set[bytes]):
    """Contains any key: so no other write joins the batch."""

    def __contains__(self, key: object) -> bool:
        return True

    def isdisjoint(self, _others: Iterable[object]) -> bool:
        return False


_EVERY_KEY = _EveryKey()

# Closing a session deletes up to 16 MiB of values. All such commands count as writes of one key,
# so that each gets an entry of its own and other work runs between them.
_CLOSE_SESSION_TAG = encode_command(CloseSession(1))[:1]
_SESSION_KEYS = b"\0keys of a session"


MAX_ROUND_BYTES = 4 << 20
"""What takes long to write, to send and to sync holds everything else up, heartbeats too."""

BULK_BYTES = 8 << 10
"""A write is bulk if its command and the values that it replaces are at least this large."""

BULK_SHARE = 7 / 8
"""Bulk writes may fill this share of the queue. The rest is reserved for small writes."""


class Batch:
    """Commands that travel as one log entry, and who waits for each."""

    __slots__ = (
        "auth_revision",
        "commands",
        "has_single_waiter",
        "in_doubt",
        "is_bulk",
        "keys",
        "number",
        "payload",
        "replaced_bytes",
        "round",
        "sent_to",
        "since",
        "size_bytes",
        "waiters",
        "was_in_doubt",
    )

    def __init__(self, *, is_bulk: bool = False) -> None:
        self.is_bulk = is_bulk
        self.replaced_bytes = 0  # an estimate of the large values that its commands replace
        self.commands: list[bytes] = []
        self.keys: set[bytes] = set()
        self.waiters: list[Pending] = []
        self.size_bytes = 0
        self.has_single_waiter = False  # one client waits for all of it
        self.number = 0
        self.payload = b""
        self.auth_revision = 0  # see judging.py; 0 until it is handed out
        self.round = 0
        self.since: float | None = None  # when ``expire`` first saw it gathering, or in flight
        self.sent_to: Hashable = None
        # Handed to somebody who may have proposed it: its fate is unknown until applied.
        self.in_doubt = False
        self.was_in_doubt = False  # before it was handed out last

    @classmethod
    def with_single_waiter(cls, commands: list[bytes], waiter: Pending) -> Batch:
        """Make one that nothing is added to, and that one client waits for."""
        batch = cls(is_bulk=max(map(len, commands), default=0) >= BULK_BYTES)
        batch.commands, batch.keys, batch.waiters = commands, _EVERY_KEY, [waiter]
        batch.size_bytes = sum(map(len, commands))
        batch.has_single_waiter = True
        return batch

    @property
    def is_range_transaction(self) -> bool:
        """Whether it is a transaction that may write any key."""
        return self.keys is _EVERY_KEY and not self.has_single_waiter

    def add(self, command: bytes, key: bytes | None, waiter: Pending) -> None:
        self.commands.append(command)
        if key is not None:
            self.keys.add(key)
        self.waiters.append(waiter)
        self.size_bytes += len(command)

    def fail_matching(self, error_for: Callable[[bytes, Pending], NodeError | None]) -> int:
        """Resolve whoever there is an answer for, and drop what they asked; give its size."""
        size_bytes, pairs = self.size_bytes, zip(self.commands, self.waiters, strict=True)
        self.commands, self.waiters, self.size_bytes = [], [], 0
        for command, waiter in pairs:
            error = error_for(command, waiter)
            if error is None:
                self.commands.append(command)
                self.waiters.append(waiter)
                self.size_bytes += len(command)
            else:
                waiter.resolve(error)
        return size_bytes - self.size_bytes

    def fail_whole(self, error: NodeError | None) -> int:
        """Do the same where one client waits for all of it."""
        if error is None:
            return 0
        self.waiters.pop().resolve(error)
        return self.size_bytes


class _Lane(deque[Batch]):
    """The gathering batches of one kind, small or bulk, and how much of that kind is in flight."""

    def __init__(self) -> None:
        super().__init__()
        self.rounds = 0
        self.in_flight_bytes = 0  # including the values that the batches replace


class WriteQueue:
    """Gathers commands into batches, numbers them, and keeps them until their fate is known.

    The limits on what is in flight apply to small and to bulk writes separately.

    At most ``max_rounds`` rounds are on their way at once: with more, batches get small and each
    pays for its own messages and its own fsync. At most ``max_waiting_bytes`` wait, and all that is
    on its way has at most :data:`MAX_ROUND_BYTES`, or a batch more. That has one transaction on a
    range of keys at most: each may take a tenth of a second to apply, and all that is committed is
    applied at once.
    """

    def __init__(  # noqa: PLR0913 - its limits and two collaborators
        self,
        origin: int,
        *,
        max_batch_bytes: int = 512 << 10,
        max_rounds: int = 2,
        max_waiting_bytes: int = 96 << 20,
        policy: BatchPolicy | None = None,
        replaced_bytes: Callable[[bytes], int] = lambda _: 0,
    ) -> None:
        """``replaced_bytes`` estimates the size of the value that a write of a key replaces."""
        self.bootstrap_reason = (
            ""  # what the bootstrap waits for: the error of writes that time out
        )
        self._replaced_bytes = replaced_bytes
        self._origin = origin
        self._max_batch_bytes = max_batch_bytes
        self.max_rounds = max_rounds
        self._max_waiting_bytes = max_waiting_bytes
        self._policy = policy or ImmediatePolicy()
        self._small, self._bulk = _Lane(), _Lane()
        self._queued_bytes = 0
        self._in_flight: dict[int, Batch] = {}  # by number, so in rising order
        self._round = 0
        self._batches_in_round: dict[int, int] = {}
        self._completed = 0  # since a round ended
        self._last_number = 0
        self._now = 0.0  # of the last ``expire``
        self._bulk_round_seconds = 0.0  # how long the last bulk batch was in flight
        self._sent_to: Hashable = None

    def __len__(self) -> int:
        return len(self._small) + len(self._bulk) + len(self._in_flight)

    @property
    def _queued(self) -> list[Batch]:
        return [*self._small, *self._bulk]

    @property
    def waiting(self) -> int:
        """How many commands are not applied yet."""
        return sum(len(batch.commands) for batch in (*self._queued, *self._in_flight.values()))

    def add(self, command: bytes, key: bytes | None, waiter: Pending) -> None:
        """Take one serialized command that writes ``key``, if any; raises Overloaded.

        A second write of a key starts a new batch: ``mod_index`` is the entry's index, and two
        writes of one key must not share it.
        """
        replaced_bytes = 0 if key is None else self._replaced_bytes(key)
        if key is None and command[:1] == _CLOSE_SESSION_TAG:
            key = _SESSION_KEYS
        batch = self._batch_for(len(command), replaced_bytes, (key,))
        batch.add(command, key, waiter)

    def add_transaction(
        self, command: bytes, keys: frozenset[bytes] | None, waiter: Pending
    ) -> None:
        """Take a serialized command that writes these keys, None for any; raises Overloaded."""
        replaced_bytes = sum(map(self._replaced_bytes, keys or ()))
        batch = self._batch_for(len(command), replaced_bytes, keys)
        if keys is None:
            batch.keys = _EVERY_KEY
        else:
            batch.keys |= keys
        batch.add(command, None, waiter)

    def add_batch(self, commands: list[bytes], waiter: Pending) -> None:
        """Take commands as a batch; raises Overloaded.

        The waiter gets the BatchOutcome once they are applied. Two writes of a key share an index:
        who minds does not put them together.
        """
        batch = Batch.with_single_waiter(commands, waiter)
        self._reserve(batch.size_bytes, is_bulk=batch.is_bulk)
        self._lane_of(batch).append(batch)

    def _batch_for(
        self, size_bytes: int, replaced_bytes: int, keys: Iterable[bytes | None] | None
    ) -> Batch:
        """Return the batch for a command that writes these keys, or any; raises Overloaded."""
        cost_bytes = size_bytes + replaced_bytes
        is_bulk = cost_bytes >= BULK_BYTES
        self._reserve(size_bytes, is_bulk=is_bulk)
        queue = self._bulk if is_bulk else self._small
        batch = queue[-1] if queue else None
        if (
            batch is None
            or keys is None
            or not batch.keys.isdisjoint(keys)
            or batch.size_bytes + batch.replaced_bytes + cost_bytes > self._max_batch_bytes
        ):
            batch = Batch(is_bulk=is_bulk)
            queue.append(batch)
        batch.replaced_bytes += replaced_bytes
        return batch

    def _reserve(self, size_bytes: int, *, is_bulk: bool) -> None:
        max_bytes = self._max_waiting_bytes * BULK_SHARE if is_bulk else self._max_waiting_bytes
        if self._queued_bytes + size_bytes > max_bytes:
            raise Overloaded("too many writes are waiting for this node; try again later")
        self._queued_bytes += size_bytes

    def take_due(self, leader: Hashable, *, with_bulk: bool = True) -> list[Batch]:
        """All batches to hand to ``leader`` now, in the order of their numbers.

        Those on their way to somebody else come first; new ones as far as the window allows.
        They count as handed over: ``refused`` takes that back. Without ``with_bulk``, gathered bulk
        writes continue to wait.
        """
        to_send: list[Batch] = []
        if leader != self._sent_to:
            to_send = [b for b in self._in_flight.values() if b.sent_to != leader]
            self._sent_to = leader
        if self._small and self._has_capacity(self._small) and self._may_begin():
            to_send.extend(self._new_round(self._small))
        if (
            with_bulk
            and self._bulk
            and self._has_capacity(self._bulk)
            and (to_send or self._may_begin())
        ):
            to_send.extend(self._new_round(self._bulk))
        for batch in to_send:
            batch.sent_to = leader
            batch.was_in_doubt, batch.in_doubt = batch.in_doubt, True
        return to_send

    def _may_begin(self) -> bool:
        return self._policy.may_begin(self._count_queued())

    def _count_queued(self) -> int:
        count = 0
        for lane in (self._small, self._bulk):
            for batch in lane:
                count += len(batch.commands)
        return count

    def _has_capacity(self, lane: _Lane) -> bool:
        return lane.rounds < self.max_rounds and lane.in_flight_bytes < MAX_ROUND_BYTES

    def _lane_of(self, batch: Batch) -> _Lane:
        return self._bulk if batch.is_bulk else self._small

    def _new_round(self, lane: _Lane) -> Iterable[Batch]:
        taken: list[Batch] = []
        deferred: list[Batch] = []
        size_bytes = lane.in_flight_bytes
        has_range = any(batch.is_range_transaction for batch in self._in_flight.values())
        while lane:
            batch = lane[0]
            if has_range and batch.is_range_transaction:
                deferred.append(lane.popleft())
                continue
            size_bytes += batch.size_bytes + batch.replaced_bytes
            if taken and size_bytes > MAX_ROUND_BYTES:
                break
            has_range = has_range or batch.is_range_transaction
            taken.append(lane.popleft())
            self._queued_bytes -= batch.size_bytes
        if deferred:
            lane.extendleft(reversed(deferred))
        if not taken:
            return taken
        self._round += 1
        lane.rounds += 1
        self._batches_in_round[self._round] = len(taken)
        for batch in taken:
            lane.in_flight_bytes += batch.size_bytes + batch.replaced_bytes
            self._last_number += 1
            batch.number = self._last_number
            batch.round, batch.since = self._round, None
            batch.payload = encode_batch(self._origin, batch.number, batch.commands)
            self._in_flight[batch.number] = batch
        return taken

    def rejected(self, batches: Sequence[Batch]) -> None:
        """The leader proposed none of these: they are due again.

        Those that no leader ever had gather again, so that their clients can still be told that
        nothing happened.
        """
        self._sent_to = None
        for batch in reversed(batches):
            batch.sent_to = None
            batch.in_doubt = batch.was_in_doubt
            if not batch.in_doubt and self._in_flight.pop(batch.number, None) is not None:
                self._leave_round(batch)
                self._requeue(batch)

    def reject_queued(self, error_for: Callable[[bytes], NodeError | None]) -> None:
        """Refuse gathered writes for which ``refusal_of`` has an error; no leader had them."""
        for batch in self._queued:
            if batch.has_single_waiter:
                errors = filter(None, map(error_for, batch.commands))
                self._queued_bytes -= batch.fail_whole(next(errors, None))
            else:
                self._queued_bytes -= batch.fail_matching(lambda command, _: error_for(command))
        self._drop_empty_batches()

    def reauthorize_queued(self) -> None:
        """Have all gathered writes judged again: no leader had them."""
        changed = PermissionsChanged("rights have changed meanwhile; nothing was written")
        self.reject_queued(lambda _: changed)

    def abandon(self, batches: Sequence[Batch]) -> None:
        """Answer those of these that a leader may have proposed: no leader will take them again."""
        for batch in batches:
            if self._in_flight.pop(batch.number, None) is not None:
                self._leave_round(batch)
                message = "leader and rights have changed; whether the write was done is not known"
                for waiter in batch.waiters:
                    waiter.resolve(CommitUnknown(message))

    def connection_lost(self) -> None:
        """The way to the leader broke: what was handed over may or may not have arrived."""
        for batch in self._in_flight.values():
            batch.sent_to = None
        self._sent_to = None

    def applied(self, outcome: BatchOutcome) -> None:
        """A batch of this node's was applied, or skipped as replayed: answer its clients."""
        batch = self._in_flight.pop(outcome.number, None)
        if batch is None:
            return
        self._leave_round(batch)
        if outcome.replayed:
            self._requeue(batch)
            return
        results = [outcome] if batch.has_single_waiter else outcome.results
        if batch.is_bulk:
            self._bulk_round_seconds = 0.0 if batch.since is None else self._now - batch.since
        self._completed += len(batch.commands)
        # Who handed it on may remember it for long: not with all its values.
        batch.commands, batch.payload = [], b""
        for waiter, result in zip(batch.waiters, results, strict=True):
            waiter.resolve(result)
        if batch.round not in self._batches_in_round:
            self._policy.round_ended(self._completed, self._count_queued())
            self._completed = 0

    def snapshot_installed(self, last_number: int) -> None:
        """A snapshot took the place of entries up to this batch: what they did is not known."""
        for batch in [b for b in self._in_flight.values() if b.number <= last_number]:
            del self._in_flight[batch.number]
            self._leave_round(batch)
            for waiter in batch.waiters:
                waiter.resolve(
                    CommitUnknown("this node got a snapshot; whether it has the write is not known")
                )
        self.connection_lost()

    def _leave_round(self, batch: Batch) -> None:
        lane = self._lane_of(batch)
        lane.in_flight_bytes -= batch.size_bytes + batch.replaced_bytes
        remaining = self._batches_in_round[batch.round] - 1
        if remaining:
            self._batches_in_round[batch.round] = remaining
        else:
            del self._batches_in_round[batch.round]
            lane.rounds -= 1

    def _requeue(self, batch: Batch) -> None:
        # Its number is spent; its order among the others was never promised.
        fresh = Batch(is_bulk=batch.is_bulk)
        fresh.commands, fresh.waiters = batch.commands, batch.waiters
        fresh.keys, fresh.replaced_bytes = batch.keys, batch.replaced_bytes
        fresh.size_bytes, fresh.has_single_waiter = batch.size_bytes, batch.has_single_waiter
        fresh.auth_revision = batch.auth_revision
        self._lane_of(fresh).appendleft(fresh)
        self._queued_bytes += fresh.size_bytes

    def expire(self, now: float, leader_known: Callable[[], bool]) -> None:
        """Answer the writes whose time is up, and forget batches nobody waits for any more."""
        if not self:
            return
        self._now = now
        for batch in (*self._bulk, *self._in_flight.values()):
            if batch.since is None:
                batch.since = now
        for batch in self._queued:
            due = now + self._margin_seconds(batch)
            if batch.waiters[0].deadline <= due:
                self._queued_bytes -= self._expire_in(batch, due, leader_known)
        self._drop_empty_batches()
        late = [b for b in self._in_flight.values() if b.waiters[0].deadline <= now]
        for batch in late:
            # What is doubtful is done as a whole or not at all: it stays while anybody waits.
            if max(waiter.deadline for waiter in batch.waiters) <= now:
                del self._in_flight[batch.number]
                self._leave_round(batch)
            for index, waiter in enumerate(batch.waiters):
                if waiter.deadline <= now:
                    waiter.resolve(self._timeout_error(batch, leader_known))
                    batch.waiters[index] = _EXPIRED

    def _margin_seconds(self, batch: Batch) -> float:
        """Return how long before their deadline the writes of a gathering batch fail.

        A bulk write that left with less time than a round takes would load the slow disk, and its
        client would get ``commit_unknown`` instead of an error that it can simply retry.
        """
        if batch.since is None:
            return 0.0
        return min(self._bulk_round_seconds, max(0.0, batch.waiters[0].deadline - batch.since) / 2)

    def _drop_empty_batches(self) -> None:
        for lane in (self._small, self._bulk):
            waiting = [batch for batch in lane if batch.waiters]
            lane.clear()
            lane.extend(waiting)

    def _expire_in(self, batch: Batch, now: float, leader_known: Callable[[], bool]) -> int:
        if batch.has_single_waiter:
            return batch.fail_whole(self._timeout_error(batch, leader_known))
        return batch.fail_matching(
            lambda _, waiter: (
                self._timeout_error(batch, leader_known) if waiter.deadline <= now else None
            )
        )

    def _timeout_error(self, batch: Batch, leader_known: Callable[[], bool]) -> NodeError:
        if batch.in_doubt:
            return CommitUnknown("the write was handed to the leader, and its fate is not known")
        if self.bootstrap_reason:
            return NoLeader(f"{self.bootstrap_reason}; nothing was written")
        if leader_known():
            return Overloaded("the leader did not take the write in time; nothing was written")
        return NoLeader("no leader was known in time; nothing was written")

    def fail_all(self, error: Callable[[str], NodeError], message: str) -> None:
        """Answer everything still waiting: the node stops."""
        for batch in (*self._in_flight.values(), *self._queued):
            for waiter in batch.waiters:
                waiter.resolve(CommitUnknown(message) if batch.in_doubt else error(message))
        self._in_flight.clear()
        self._small, self._bulk = _Lane(), _Lane()
        self._batches_in_round.clear()
        self._queued_bytes = 0
