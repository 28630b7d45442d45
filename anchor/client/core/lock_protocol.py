"""The lock protocol: a queue of keys, each attached to its owner's session.

A client opens a dedicated session and puts a key under the lock's name that expires with the
session. Keys are ordered by create revision, and the owner of the first key holds the lock. That
revision is the fencing token. It increases with each holder, even across a cluster restore.

1. A waiter keeps one stream open, on which its node reports when its turn has come. It renews its
   session between the reports of that stream and while it has none. It waits out outages, and loses
   its position only if the session has really ended.
2. The holder renews the session with a keepalive, which even an overloaded node serves. Unless the
   response shows that the key is unchanged, a read-only transaction checks that it exists. Deleting
   the key therefore revokes the lock.
3. The holder trusts the lock for SAFE_FRACTION of the TTL, measured on its own clock from when it
   sent the last successful renewal. The cluster waits the full TTL and starts counting later, so
   the holder gives up before anyone else can get the lock.
4. A client that gives up, or does not know whether it was queued, deletes its session and with it
   the key. If that request fails too, both expire.
5. A holder reads its key before it releases the lock. A key that still has the token as its create
   revision has existed all along, so the lock was held throughout, whatever any clock did.

A semaphore is a lock with a limit above 1: the first keys up to that limit hold it (see
:mod:`anchor.client.core.lock_queue`).
"""

from __future__ import annotations

import contextlib
import json
import math
import threading
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from anchor.client.clock import clock
from anchor.client.core.lock_queue import (
    GONE,
    HOLDING,
    REPORT_SECONDS,
    WAITING,
    LockQueue,
    check_limit,
    limit_key,
)
from anchor.client.core.retry import TimeBudget
from anchor.client.core.sessions import open_session
from anchor.client.errors import ClientError, Locked, LockLost, Refused
from anchor.client.http.arguments import check_seconds, to_bytes
from anchor.client.http.connections import JSON_CONTENT, Request
from anchor.client.http.fork_safety import detect_fork, reset_after_fork
from anchor.client.http.responses import SessionLost, is_session_lost, is_transient
from anchor.client.transactions import Key, outcome_of
from anchor.conventions.defaults import LOCK_TTL_SECONDS

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from anchor.client.core.backoff import Backoff
    from anchor.client.core.sessions import Session
    from anchor.client.transactions import Condition, Outcome

    Pace = Callable[[object, float, float], contextlib.AbstractAsyncContextManager[bool]]
    """Limits how many requests of one kind run at once, in the order in which their waits began.

    It takes the kind, that time and a deadline. At the deadline the block runs without a slot, and
    the context's value is False.
    """

    Shield = Callable[[Callable[[], Awaitable[object]]], Awaitable[None]]
    """Runs a cleanup to its end, even if the caller is canceled."""

TTL_SECONDS = LOCK_TTL_SECONDS

RENEW_FRACTION = 1 / 5
URGENT_FRACTION = 3 / 5
SAFE_FRACTION = 2 / 3
GRACE_FRACTION = 9 / 10
"""Fractions of the TTL after which a holder renews its session, makes its last attempts to, counts
the lock as lost, and must have stopped the guarded work.

The remainder allows for clock drift. A holder outlasts any outage of up to 2/5 of the TTL.
"""

_HEARTBEAT_FRACTION = 1 / 2
_REQUEST_FRACTION = 1 / 3
_FRESH_FRACTION = 2 / 5
"""Fractions of the TTL after which a waiter renews its session, starts another attempt to, and must
have renewed it before it becomes a holder. Thousands may wait, so they renew rarely."""

_WAITER_URGENT_FRACTION = 4 / 5  # then a waiter ignores Retry-After, to save its position

MAX_HEARTBEAT_SECONDS = 10.0
"""Well below the idle timeouts of proxies."""

_SILENT_HEARTBEATS = 1.15  # then the waiter renews its session anyway, and opens another stream

RELEASE_SECONDS = 5.0

_BRIEF_CHECK_SECONDS = 1.0
_MAX_CHECK_SECONDS = 60.0  # so that a long TTL does not make the end of a block hang in an outage

_BROKEN = -math.inf  # the ``used_at`` of a session whose key was deleted: no time is left

_NO_SLOT = "no slot"  # a waiter's state if its renewal came due before it could open its stream


class QueueEntryLost(Exception):  # noqa: N818 - control flow, not an error
    """This client's queue entry may be gone, so others may now be ahead of it."""


def _unpaced(*_: object) -> contextlib.nullcontext[bool]:
    return contextlib.nullcontext(enter_result=True)


async def _unshielded(cleanup: Callable[[], Awaitable[object]]) -> None:
    await cleanup()


class LockProtocol:
    """Acquires, renews and releases a lock. The caller must serialize calls.

    The exceptions are ``seconds_left``, which is always safe, and ``release`` during
    ``keep_alive``.
    """

    def __init__(
        self, queue: LockQueue, value: str | bytes, ttl_seconds: float, limit: int = 1
    ) -> None:
        check_limit(limit)
        self.token = 0
        self._caller = queue.caller
        self._queue = queue
        self._value = to_bytes(value, "value")
        check_seconds(ttl_seconds, "ttl")
        self._ttl_seconds = ttl_seconds
        self._limit = limit
        self._pace: Pace = _unpaced
        self._shield: Shield = _unshielded
        self._acquiring = threading.Lock()  # never waited for
        self._session: Session | None = None
        self._lost_session: Session | None = None  # the last session that lost the lock
        self._inherited_token = 0  # of a lock that the parent process holds
        self.rejection: Refused | None = None  # the error response that ended the renewals
        reset_after_fork(self)

    def forked(self) -> None:
        """Drop the session: the lock belongs to the parent process."""
        self._session = None
        self._inherited_token = self.token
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
        detect_fork()
        session = self._session
        if session is None:
            return 0.0
        return max(0.0, session.used_at + fraction * session.ttl_seconds - clock())

    async def acquire(
        self, wait_seconds: float | None, pace: Pace = _unpaced, shield: Shield = _unshielded
    ) -> None:
        """Wait for the lock. Raises Locked after ``wait_seconds``, or another ClientError."""
        detect_fork()
        acquiring = self._acquiring
        if self._session is not None or self.token or not acquiring.acquire(blocking=False):
            raise RuntimeError(
                "this lock is already held or being acquired; release it first, or call lock() or "
                "semaphore() separately in each thread or task"
            )
        self._pace, self._shield, self.rejection = pace, shield, None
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
            async with self._pace(("join", self._caller.configured_endpoints), clock(), deadline):
                session, token = await self._enqueue()
            backoff = self._caller.backoff(TimeBudget.start(math.inf))
            is_holder, since = False, clock()
            while not self.token:
                state = await self._await_turn(session, since, deadline, backoff)
                if state == GONE:
                    return False
                if state == HOLDING:
                    # If a renewal did not make it fresh, the network may allow no better.
                    max_age = SAFE_FRACTION if is_holder else _FRESH_FRACTION
                    if clock() < session.used_at + max_age * session.ttl_seconds:
                        self.token = token
                        break
                    is_holder = True
                elif clock() >= deadline:
                    await self._give_up(session, is_waiting=state == WAITING)
                # With this margin, the renewal is due whenever a wait for a slot has ended.
                early_seconds = session.ttl_seconds * (_HEARTBEAT_FRACTION - _FRESH_FRACTION)
                await self._keep_position(session, deadline, backoff, early_seconds)
                if is_holder:
                    since = -math.inf  # It blocks others, so it goes first.
                elif state != _NO_SLOT:
                    since = clock()
        except QueueEntryLost:
            return False
        return self.seconds_left > 0

    async def _enqueue(self) -> tuple[Session, int]:
        """Add this client's key to the queue, and return its session and its fencing token.

        If the queue was empty, the lock is acquired.
        """
        budget = TimeBudget.start(*self._queue.timeouts)
        self._session = session = await open_session(self._caller, self._ttl_seconds, budget)
        self._key = self._queue_key(session)
        puts = [{**Key(self._key).put(self._value), "session": session.id}]
        if self._limit > 1:
            puts.append({**Key(limit_key(self._key, self._limit)).put(b""), "session": session.id})
        is_empty = Key(self._queue.prefix).unused_prefix()
        transaction = {"if": [is_empty], "then": puts, "else": puts}
        outcome = await self._transact(transaction, session, budget)
        if outcome.succeeded:
            self.token = outcome.revision
        return session, outcome.revision

    def _queue_key(self, session: Session) -> bytes:
        return self._queue.prefix + session.id[:16].encode()

    async def _await_turn(
        self, session: Session, since: float, deadline: float, backoff: Backoff
    ) -> str | None:
        """Wait on one node, and renew meanwhile. Return the last state, or None if it is unknown.

        ``since`` is when the wait for a slot began. Raises QueueEntryLost, Locked or another
        ClientError.
        """
        kind = "wait", self._caller.configured_endpoints
        heartbeat = min(_HEARTBEAT_FRACTION * session.ttl_seconds, MAX_HEARTBEAT_SECONDS)
        interval, margin = min(heartbeat, REPORT_SECONDS), (_SILENT_HEARTBEATS - 1) * heartbeat
        latest = min(deadline, session.used_at + _FRESH_FRACTION * session.ttl_seconds)
        try:
            async with self._pace(kind, since, latest) as has_slot:
                if not has_slot and latest < deadline:
                    return _NO_SLOT  # The renewal comes first: more streams would only delay it.
                budget = self._waiter_budget(session)
                turn = await self._queue.open_turn(self._key, heartbeat, budget)
            with contextlib.closing(turn):
                if (state := await turn.next_state(heartbeat + margin)) is not None:
                    while state == WAITING and clock() < deadline and not turn.has_old_token:
                        await self._keep_position(session, deadline, backoff, 0.8 * interval)
                        due_at = session.used_at + _HEARTBEAT_FRACTION * session.ttl_seconds
                        silence = min(heartbeat, max(interval, due_at - clock())) + margin
                        state = await turn.next_state(max(0.001, min(silence, deadline - clock())))
                    return state
        except ClientError as error:
            if isinstance(error, Locked) or not is_transient(error):
                raise
        await backoff.pause(self._waiter_budget(session).renew_at)
        return None

    def _waiter_budget(self, session: Session) -> TimeBudget:
        seconds = min(_REQUEST_FRACTION * session.ttl_seconds, self._queue.timeouts[0])
        urgent_at = session.used_at + _WAITER_URGENT_FRACTION * session.ttl_seconds
        renew_at = session.used_at + _HEARTBEAT_FRACTION * session.ttl_seconds
        return replace(TimeBudget.start(seconds), urgent_at=urgent_at, renew_at=renew_at)

    async def _keep_position(
        self, session: Session, deadline: float, backoff: Backoff, early_seconds: float = 0.0
    ) -> None:
        """Renew a waiter's session if that is due within ``early_seconds``.

        An election does not count against the TTL, so the attempts continue beyond it. Raises
        QueueEntryLost, or Locked if they outlast the deadline.
        """
        if clock() + early_seconds < session.used_at + _HEARTBEAT_FRACTION * session.ttl_seconds:
            return
        give_up_at = clock() + session.ttl_seconds + self._queue.timeouts[0]
        while True:
            budget = self._waiter_budget(session)
            try:
                await session.renew(budget)
            except ClientError as error:
                if is_session_lost(error):
                    self._drop_session(session)
                    raise QueueEntryLost from None
                if clock() >= deadline:
                    raise Locked(None) from None
                if not is_transient(error) or clock() >= give_up_at:
                    raise QueueEntryLost from None
            else:
                session.used_at = budget.started_at
                return
            await backoff.pause()

    async def _give_up(self, session: Session, *, is_waiting: bool) -> None:
        """Raise Locked with the first holder's value, unless this client has just become one."""
        try:
            first, count = await self._queue.read_holders()
            if count > 1 and self._limit > 1 and not is_waiting:  # The stream may be dropped.
                budget = self._waiter_budget(session)
                turn = await self._queue.open_turn(self._key, MAX_HEARTBEAT_SECONDS, budget)
                with contextlib.closing(turn):
                    if await turn.next_state(budget.remaining) == HOLDING:
                        return
        except ClientError:
            raise Locked(None) from None
        if first is None:
            raise Locked(None)
        if first.key != self._key:
            raise Locked(first.value, first.key, count)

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

    async def _renew(self, session: Session) -> None:
        """Renew a holder's session. Raises QueueEntryLost.

        No grace period is left if another client may already hold the lock.
        """
        budget = _renewal_budget(session)
        transaction = {"if": [Key(self._queue_key(session)).version != 0]}
        try:
            if await self._renew_unchanged(session, budget):
                session.used_at = budget.started_at
                return
            budget = replace(budget, started_at=clock())
            outcome = await self._transact(transaction, session, budget)
        except ClientError as error:
            self.rejection = error if isinstance(error, Refused) else None
            raise QueueEntryLost from None
        if not outcome.succeeded:
            session.used_at = _BROKEN  # The session still exists, so ``release`` must close it.
            raise QueueEntryLost

    async def _renew_unchanged(self, session: Session, budget: TimeBudget) -> bool:
        """Return whether a keepalive confirms the keys. Raises ClientError at the deadline."""
        revisions = [self.token, self.token] if self._limit > 1 else [self.token]
        try:
            return await session.renew(budget) == revisions
        except ClientError:
            if clock() >= budget.deadline:
                raise
        return False

    def _drop_session(self, session: Session) -> None:
        if self._session is session:
            self._session = None

    async def _transact(
        self, transaction: Mapping[str, Any], session: Session, budget: TimeBudget
    ) -> Outcome:
        """Send a transaction as the session's next write, which renews the session."""
        request = Request("POST", "/txn", json.dumps(transaction).encode(), JSON_CONTENT)
        sent_at = clock()
        try:
            response = await self._caller.call(session.with_next_sequence(request), budget)
        except SessionLost:
            self._drop_session(session)
            raise QueueEntryLost from None
        session.complete_write(sent_at)
        return outcome_of(response)

    def describe_loss(self) -> LockLost:
        """Return the error for a lock that has turned out to be lost."""
        if self._session is None or self._session.used_at == _BROKEN or self.seconds_left:
            reason = "its key was deleted, or its session was ended"
        elif self.rejection is not None and not is_transient(self.rejection):
            reason = f"its renewal was rejected: {self.rejection}"
        else:
            reason = (
                f"it was not renewed in time (ttl={self._ttl_seconds:g}); look for an outage, "
                "a paused process, or a call that blocks the event loop"
            )
        return LockLost(self._queue.name, reason)

    async def release(self, *, checks: bool = False, needs_proof: bool = False) -> LockLost | None:
        """Release the lock or leave the queue. If the request fails, the session expires.

        With ``checks``, return an error if the lock was lost. ``needs_proof`` waits out an outage
        for the client's timeout or while the lock is valid, and then counts the lock as lost.
        Otherwise the check is brief, and a lock that was renewed in time gets the benefit of the
        doubt.
        """
        detect_fork()
        loss, valid_seconds = self.describe_loss(), min(self.seconds_left, _MAX_CHECK_SECONDS)
        session, self._session = self._session, None
        token, self.token = self.token, 0
        try:
            if not checks or token in {0, self._inherited_token}:
                return None
            if session is None or session.used_at == _BROKEN:
                return loss
            patient_seconds = max(RELEASE_SECONDS, self._queue.timeouts[0], valid_seconds)
            seconds = patient_seconds if needs_proof else _BRIEF_CHECK_SECONDS
            return None if await self._is_queued(session, token, seconds) else loss
        except ClientError as error:
            if not valid_seconds:
                return loss
            reason = f"its release could not confirm that it was still held: {error}"
            return LockLost(self._queue.name, reason) if needs_proof else None
        finally:
            if session is not None:
                await self._shield(partial(session.close, TimeBudget.start(RELEASE_SECONDS)))

    async def _is_queued(self, session: Session, token: int, seconds: float) -> bool:
        """Return whether a holder's key still exists. Raises ClientError after ``seconds``."""
        key, budget = self._queue_key(session), TimeBudget.start(seconds)
        renewal = _renewal_budget(session)
        if clock() < renewal.deadline < budget.deadline:
            with contextlib.suppress(ClientError):  # It fails over before the key can expire.
                return await self._queue.has_key(key, token, renewal)
        return await self._queue.has_key(key, token, budget)


def _renewal_budget(session: Session) -> TimeBudget:
    deadline = session.used_at + SAFE_FRACTION * session.ttl_seconds
    urgent_at = session.used_at + URGENT_FRACTION * session.ttl_seconds
    return TimeBudget(clock(), deadline, deadline, urgent_at)


def _seconds_to_renewal(session: Session) -> float:
    return session.used_at + RENEW_FRACTION * session.ttl_seconds - clock()
