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
"""

from __future__ import annotations

import contextlib
import json
import math
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import urlencode

from anchor.client.clock import clock
from anchor.client.connections import Request
from anchor.client.core.fork_safety import reset_after_fork
from anchor.client.core.responses import SessionLost, is_transient, revision_of
from anchor.client.core.retry import TimeBudget
from anchor.client.entries import entry_of, page_of, path_of
from anchor.client.errors import ClientError, Compacted, Locked
from anchor.client.sessions import open_session
from anchor.client.transactions import Key, outcome_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from anchor.client.connections import Response
    from anchor.client.core.retry import Caller
    from anchor.client.entries import Entry, ListedKey
    from anchor.client.sessions import Session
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

RELEASE_SECONDS = 5.0

_ACCEPT_JSON = {"Accept": "application/json"}


class QueueSnapshot(NamedTuple):
    """A lock's holder followed by its waiters, as of ``revision`` or slightly later."""

    entries: list[ListedKey]
    revision: int


class LockQueue:
    """Reads a lock's queue. ``timeouts`` are the client's ``timeout`` and ``patience``."""

    def __init__(self, caller: Caller, name: str | bytes, seconds: tuple[float, float]) -> None:
        if not name:
            raise ValueError("the lock name must not be empty")
        self.prefix = (name.encode() if isinstance(name, str) else name) + b"/"
        self.timeouts = seconds
        self._caller = caller

    async def read(self) -> QueueSnapshot:
        """Return the queue, ignoring unrelated keys under the lock's name."""
        entries: list[ListedKey] = []
        revision = 0
        after: bytes | None = b""
        while after is not None:
            query = urlencode({"prefix": self.prefix, "after": after})
            page = page_of(await self._call(Request("GET", f"/kv?{query}")))
            entries += [each for each in page.entries if self._is_queue_entry(each)]
            revision = revision or page.revision
            after = page.next
        return QueueSnapshot(sorted(entries, key=lambda each: each.create_revision), revision)

    async def first(self) -> Entry | None:
        """Return the holder's entry, or None if the lock is free."""
        while entries := (await self.read()).entries:
            path = path_of(entries[0].key)
            response = await self._call(Request("GET", path, None, _ACCEPT_JSON))
            if response.status != 404:
                return entry_of(response)
        return None

    def _is_queue_entry(self, listed: ListedKey) -> bool:
        """Return whether the key is named after its session. etcd clients omit leading zeros."""
        session = (listed.session or "").encode()
        return bool(session) and listed.key[len(self.prefix) :] in {session, session.lstrip(b"0")}

    async def _call(self, request: Request) -> Response:
        return await self._caller.call(request, TimeBudget.start(*self.timeouts))


class QueueEntryLost(Exception):  # noqa: N818 - control flow, not an error
    """This client's queue entry may be gone, so others may now be ahead of it."""


class LockProtocol:
    """Acquires, renews and releases a lock. The caller must serialize calls.

    The exceptions are ``seconds_left``, which is always safe, and ``release`` during
    ``keep_alive``.
    """

    def __init__(
        self, caller: Caller, queue: LockQueue, value: str | bytes, ttl_seconds: float
    ) -> None:
        self.token = 0
        self._caller = caller
        self._queue = queue
        self._value = value
        self._ttl_seconds = ttl_seconds
        self._session: Session | None = None
        self._lost_session: Session | None = None  # the last session that lost the lock
        reset_after_fork(self)

    def forked(self) -> None:
        """Drop the session: the lock belongs to the parent process."""
        self._session = None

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
        if self._session is not None or self.token:
            raise RuntimeError("this lock is already held or being acquired; release it first")
        deadline = math.inf if wait_seconds is None else clock() + wait_seconds
        try:
            while not await self._wait_in_queue(deadline):
                await self.release()  # then queue again
        except BaseException:
            await self.release()
            raise

    async def _wait_in_queue(self, deadline: float) -> bool:
        """Join the queue and wait to reach its head; return False if the entry was lost."""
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
                if position == 0:
                    self.token = own[0].create_revision
                else:
                    predecessor = snapshot.entries[position - 1]
                    await self._wait_for_deletion(predecessor, snapshot.revision, session, deadline)
        except QueueEntryLost:
            return False
        return self.seconds_left > 0

    async def _enqueue(self) -> Session:
        """Add this client's key to the queue. If the queue was empty, the lock is acquired."""
        budget = TimeBudget.start(*self._queue.timeouts)
        self._session = session = await open_session(self._caller, self._ttl_seconds, budget)
        self._key = self._queue_key(session)
        put = {**Key(self._key).put(self._value), "session": session.id}
        is_empty = Key(self._queue.prefix).unused_prefix()
        transaction = {"if": [is_empty], "then": [put], "else": [put]}
        outcome = await self._transact(transaction, session, budget)
        if outcome.succeeded:
            self.token = outcome.revision
        return session

    def _queue_key(self, session: Session) -> bytes:
        return self._queue.prefix + session.id[:16].encode()

    async def _wait_for_deletion(
        self, predecessor: ListedKey, revision: int, session: Session, deadline: float
    ) -> None:
        """Wait until ``predecessor``, which existed at ``revision``, is deleted; renew meanwhile.

        May return early. Raises QueueEntryLost, Locked or another ClientError.
        """
        ttl_seconds = self._ttl_seconds
        while True:
            await self._renew_when_due(session)
            if clock() >= deadline:
                await self._give_up()
                return
            seconds = min(_POLL_FRACTION * ttl_seconds, deadline - clock())
            wait = f"?wait={max(0, round(1000 * seconds))}ms&since={revision}"
            request = Request("GET", path_of(predecessor.key) + wait, None, _ACCEPT_JSON)
            budget = TimeBudget.start(
                _REQUEST_FRACTION * ttl_seconds, _REQUEST_FRACTION * ttl_seconds
            )
            try:
                response = await self._caller.call(request, budget)
            except Compacted:
                return
            except ClientError as error:
                if not is_transient(error):
                    raise
                continue  # the next renewal decides whether the entry is lost
            if (
                response.status == 404
                or entry_of(response).create_revision != predecessor.create_revision
            ):
                return  # deleted, or recreated behind this client's entry
            revision = max(revision, revision_of(response))

    async def _give_up(self) -> None:
        """Raise Locked with the holder's value, unless this client has just become the holder."""
        try:
            first = await self._queue.first()
        except ClientError:
            first = None
        if first is None:
            raise Locked(None)
        if first.key != self._key:
            raise Locked(first.value, first.key)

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

    async def _renew(self, session: Session) -> None:
        """Renew the session. Raises QueueEntryLost.

        The session is dropped if another client may already hold the lock.
        """
        deadline = session.used_at + SAFE_FRACTION * session.ttl_seconds
        budget = TimeBudget(clock(), deadline, deadline)
        try:
            exists = Key(self._queue_key(session)).version != 0
            outcome = await self._transact({"if": [exists]}, session, budget)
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
