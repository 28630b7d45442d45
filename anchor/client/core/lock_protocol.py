"""The lock protocol: a queue of keys, each attached to its owner's session.

A client opens a dedicated session and puts a key under the lock's name that expires with the
session. Keys are ordered by create revision, and the owner of the first key holds the lock. That
revision is the fencing token. It increases with each holder, even across a cluster restore.

1. Each waiter watches only the key directly before its own.
2. The session is renewed by a read-only transaction that checks that the key exists. Deleting the
   key therefore revokes the lock.
3. The holder trusts the lock for SAFE_FRACTION of the TTL, measured on its own clock from when it
   sent the last successful renewal. The cluster waits the full TTL and starts counting later, so
   the holder gives up before anyone else can get the lock.
4. A client that gives up, or does not know whether it was queued, deletes its session and with it
   the key. If that request fails too, both expire.

A semaphore is a lock with a limit above 1: the first keys up to that limit hold it (see
:mod:`anchor.client.core.lock_queue`). It adds these rules, so that a release wakes two waiters
however many there are:

5. The first waiter watches all holders, because the release of any of them admits it.
6. A waiter that becomes a holder writes its key again, which tells its successor that it is now
   the first waiter.
7. A dead or paused waiter cannot do that, so the nth waiter also reads the queue after every n
   polls. The rate of these reads grows only with the logarithm of the number of waiters.
"""

from __future__ import annotations

import contextlib
import json
import math
import threading
from typing import TYPE_CHECKING, Any

from anchor.client.clock import clock
from anchor.client.connections import Request
from anchor.client.core.arguments import check_seconds, to_bytes
from anchor.client.core.fork_safety import reset_after_fork
from anchor.client.core.idempotent_writes import open_session
from anchor.client.core.lock_queue import LockQueue, QueueSnapshot, check_limit, limit_key
from anchor.client.core.responses import SessionLost, is_transient
from anchor.client.core.retry import TimeBudget
from anchor.client.errors import ClientError, Compacted, Locked
from anchor.client.transactions import Key, outcome_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from anchor.client.core.idempotent_writes import Session
    from anchor.client.core.retry import Caller
    from anchor.client.transactions import Condition, Outcome

TTL_SECONDS = 15.0
"""The default time from a holder's death until its lock is released."""

RENEW_FRACTION = 1 / 3
SAFE_FRACTION = 2 / 3
GRACE_FRACTION = 9 / 10
"""Fractions of the TTL after which the session is renewed, the lock counts as lost, and the guarded
work must have stopped.

The remainder allows for clock drift.
"""

_POLL_FRACTION = 1 / 10
_REQUEST_FRACTION = 1 / 5
"""Fractions of the TTL for one long poll on the preceding key, and for its whole request."""

_MAX_REREAD_SECONDS = 2.0
"""The longest interval at which a semaphore's first waiter reads the queue, whatever the TTL."""

RELEASE_SECONDS = 5.0


class QueueEntryLost(Exception):  # noqa: N818 - control flow, not an error
    """This client's queue entry may be gone, so others may now be ahead of it."""


class LockProtocol:
    """Acquires, renews and releases a lock. The caller must serialize calls.

    The exceptions are ``seconds_left``, which is always safe, and ``release`` during
    ``keep_alive``.
    """

    def __init__(
        self,
        caller: Caller,
        queue: LockQueue,
        value: str | bytes,
        ttl_seconds: float,
        limit: int = 1,
    ) -> None:
        check_limit(limit)
        self.token = 0
        self._caller = caller
        self._queue = queue
        self._value = to_bytes(value, "value")
        check_seconds(ttl_seconds, "ttl")
        self._ttl_seconds = ttl_seconds
        self._limit = limit
        self._acquiring = threading.Lock()  # never waited for
        self._session: Session | None = None
        self._lost_session: Session | None = None  # the last session that lost the lock
        reset_after_fork(self)

    def forked(self) -> None:
        """Drop the session: the lock belongs to the parent process."""
        self._session = None
        self._acquiring = threading.Lock()

    @property
    def seconds_left(self) -> float:
        """How long the lock is guaranteed to remain exclusive; 0 if it is not held."""
        is_lost = self._session is self._lost_session
        return 0.0 if is_lost or not self.token else self._seconds_until(SAFE_FRACTION)

    @property
    def condition(self) -> Condition:
        """A transaction condition that is true while this client holds the lock."""
        if not self.token:
            raise RuntimeError("this lock is not held")
        return Key(self._key).create_revision == self.token

    @property
    def grace_seconds(self) -> float:
        """The time left to stop the guarded work after the lock is lost."""
        return self._seconds_until(GRACE_FRACTION)

    def _seconds_until(self, fraction: float) -> float:
        """Return the seconds until this fraction of the session's TTL has elapsed."""
        session = self._session
        if session is None:
            return 0.0
        return max(0.0, session.used_at + fraction * session.ttl_seconds - clock())

    async def acquire(self, wait_seconds: float | None) -> None:
        """Wait for the lock. Raises Locked after ``wait_seconds``, or another ClientError."""
        acquiring = self._acquiring
        if self._session is not None or self.token or not acquiring.acquire(blocking=False):
            raise RuntimeError(
                "this lock is already held or being acquired; release it first, or call lock() or "
                "semaphore() separately in each thread or task"
            )
        deadline = math.inf if wait_seconds is None else clock() + wait_seconds
        try:
            while not await self._wait_in_queue(deadline):
                await self.release()  # then queue again
        except BaseException:
            await self.release()
            raise
        finally:
            acquiring.release()

    async def _wait_in_queue(self, deadline: float) -> bool:
        """Join the queue and wait to become a holder; return False if the entry was lost."""
        try:
            session = await self._enqueue()
            while not self.token:
                try:
                    snapshot = await self._queue.read()
                except ClientError as error:
                    if not is_transient(error):
                        raise
                    await self._renew_when_due(session)
                    continue
                own = [position for position in snapshot.entries if position.key == self._key]
                if not own:
                    return False
                position = snapshot.entries.index(own[0])
                if position >= len(snapshot.holders):
                    await self._wait_for_change(snapshot, position, session, deadline)
                    continue
                if snapshot.may_share(position + 1):
                    await self._renew(session, wakes_successor=True)
                self.token = own[0].create_revision
        except QueueEntryLost:
            return False
        return self.seconds_left > 0

    async def _enqueue(self) -> Session:
        """Add this client's key to the queue. If the queue was empty, the lock is acquired."""
        budget = TimeBudget.start(*self._queue.timeouts)
        self._session = session = await open_session(self._caller, self._ttl_seconds, budget)
        self._key = self._queue_key(session)
        puts = [self._put_entry(session)]
        if self._limit > 1:
            puts.append({**Key(limit_key(self._key, self._limit)).put(b""), "session": session.id})
        is_empty = Key(self._queue.prefix).unused_prefix()
        transaction = {"if": [is_empty], "then": puts, "else": puts}
        outcome = await self._transact(transaction, session, budget)
        if outcome.succeeded:
            self.token = outcome.revision
        return session

    def _queue_key(self, session: Session) -> bytes:
        return self._queue.prefix + session.id[:16].encode()

    def _put_entry(self, session: Session) -> Mapping[str, Any]:
        return {**Key(self._queue_key(session)).put(self._value), "session": session.id}

    async def _wait_for_change(
        self, snapshot: QueueSnapshot, position: int, session: Session, deadline: float
    ) -> None:
        """Wait until the queue should be read again, and renew meanwhile.

        Raises QueueEntryLost, Locked or another ClientError.
        """
        predecessor, revision = snapshot.entries[position - 1], snapshot.revision
        poll_seconds = _POLL_FRACTION * self._ttl_seconds
        request_seconds = _REQUEST_FRACTION * self._ttl_seconds
        reread_at, watches_holders = math.inf, False
        if snapshot.may_share(position):
            rank = position - len(snapshot.holders) + 1  # among the waiters
            reread_at = clock() + rank * min(poll_seconds, _MAX_REREAD_SECONDS)
            watches_holders = rank == 1
        while True:
            await self._renew_when_due(session)
            if clock() >= deadline:
                await self._give_up()
                return
            if clock() >= reread_at:
                return
            seconds = min(poll_seconds, min(deadline, reread_at) - clock())
            budget = TimeBudget.start(request_seconds, request_seconds)
            try:
                if watches_holders:
                    watches_holders = False  # if the watch fails, poll until the next read
                    unchanged_at = await self._queue.watch_holders(snapshot, seconds, budget)
                else:
                    unchanged_at = await self._queue.poll(predecessor, revision, seconds, budget)
            except Compacted:
                return
            except ClientError as error:
                if not is_transient(error):
                    raise
                continue  # the next renewal decides whether the entry is lost
            if unchanged_at is None:
                return
            revision = unchanged_at

    async def _give_up(self) -> None:
        """Raise Locked with the first holder's value, unless this client has just become one."""
        try:
            first, holders = await self._queue.read_holders()
        except ClientError:
            raise Locked(None) from None
        if first is None:
            raise Locked(None)
        if self._key not in holders:
            raise Locked(first.value, first.key, len(holders))

    async def keep_alive(self, is_released: Callable[[float], Awaitable[bool]]) -> bool:
        """Renew the lock until it is released (return True) or lost (return False).

        ``is_released(seconds)`` waits that long for the release. A call that is still running when
        the lock is acquired again does not affect the new acquisition.
        """
        session = self._session
        if session is None:
            return await is_released(0.0)
        while not await is_released(max(0.0, _seconds_to_renewal(session))):
            try:
                await self._renew(session)
            except QueueEntryLost:
                self._lost_session = session
                return await is_released(0.0)
        return True

    async def _renew_when_due(self, session: Session) -> None:
        if _seconds_to_renewal(session) <= 0:
            await self._renew(session)

    async def _renew(self, session: Session, *, wakes_successor: bool = False) -> None:
        """Renew the session. Raises QueueEntryLost.

        The session is dropped if another client may already hold the lock.
        """
        deadline = session.used_at + SAFE_FRACTION * session.ttl_seconds
        budget = TimeBudget(clock(), deadline, deadline)
        transaction: dict[str, Any] = {"if": [Key(self._queue_key(session)).version != 0]}
        if wakes_successor:
            transaction["then"] = [self._put_entry(session)]
        try:
            outcome = await self._transact(transaction, session, budget)
        except ClientError:
            raise QueueEntryLost from None
        if not outcome.succeeded:
            self._drop_session(session)
            raise QueueEntryLost

    def _drop_session(self, session: Session) -> None:
        if self._session is session:
            self._session = None

    async def _transact(
        self, transaction: Mapping[str, Any], session: Session, budget: TimeBudget
    ) -> Outcome:
        """Send a transaction as the session's next write, which renews the session."""
        headers = {"Content-Type": "application/json"}
        request = Request("POST", "/txn", json.dumps(transaction).encode(), headers)
        sent_at = clock()
        try:
            response = await self._caller.call(session.with_next_sequence(request), budget)
        except SessionLost:
            self._drop_session(session)
            raise QueueEntryLost from None
        session.complete_write(sent_at)
        return outcome_of(response)

    async def release(self) -> None:
        """Release the lock or leave the queue. If the request fails, the session expires."""
        session, self._session = self._session, None
        self.token = 0
        if session is None:
            return
        budget = TimeBudget.start(RELEASE_SECONDS, RELEASE_SECONDS)
        with contextlib.suppress(ClientError):
            await self._caller.call(Request("DELETE", f"/sessions/{session.id}"), budget)


class Held:
    """The state of a lock, shared by the blocking and the asyncio ``Lock``."""

    def __init__(
        self, holding: LockProtocol, wait: float | None, on_lost: Callable[[], None] | None
    ) -> None:
        if wait is not None and not isinstance(wait, bool):  # programs pass False for 0
            check_seconds(wait, "wait")
        self._protocol = holding
        self._wait = wait
        self._on_lost = on_lost

    @property
    def token(self) -> int:
        """The fencing token; 0 while the lock is not held."""
        return self._protocol.token

    @property
    def lost(self) -> bool:
        """Whether another client may hold the lock now or soon. If so, stop the guarded work."""
        return not self._protocol.seconds_left

    @property
    def seconds_left(self) -> float:
        """How long the lock is guaranteed to remain exclusive, even without further renewals."""
        return self._protocol.seconds_left

    @property
    def condition(self) -> Condition:
        """A condition that is true while the lock is held: ``txn(if_=[lock.condition], …)``."""
        return self._protocol.condition

    @property
    def grace_seconds(self) -> float:
        """The time left to stop the guarded work after the lock is lost."""
        return self._protocol.grace_seconds


def _seconds_to_renewal(session: Session) -> float:
    return session.used_at + RENEW_FRACTION * session.ttl_seconds - clock()
