"""Locks: a key in a line, and a session that keeps it there.

Whoever wants a lock opens a session for it alone, and puts a key below the lock's name that ends
with this session. The keys stand in the order in which they were made, whatever they are called,
and whose is first has the lock. The revision that made it is the token: it grows from each holder
to the next, also across a restore of the cluster. The rules here:

1. Each waits for the key before its own to go, and for nobody else's.
2. What renews the session is a transaction that changes nothing, but sees that the key is there. So
   whoever deletes the key takes the lock away.
3. A holder counts SAFE_SHARE of the session's time, by its own host's clock, from when it sent the
   last renewal that was answered. The cluster counts all of it, and begins later. So when the
   holder's time is up, nobody else has the lock yet.
4. Who gives up, or never heard whether it stands in line, deletes the session, and the key goes
   with it. If nobody hears that either, both end by themselves.
"""

from __future__ import annotations

import contextlib
import json
import math
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import urlencode

from anchor.client.clock import clock
from anchor.client.connections import Request
from anchor.client.core.fork_safety import tell_in_child
from anchor.client.core.responses import SessionLost, may_pass, revision_of
from anchor.client.core.retry import Span
from anchor.client.entries import entry_of, page_of, path_of
from anchor.client.errors import ClientError, Compacted, Locked
from anchor.client.sessions import open_session
from anchor.client.transactions import Key, outcome_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from anchor.client.connections import Answer
    from anchor.client.core.retry import Caller
    from anchor.client.entries import Entry, ListedKey
    from anchor.client.sessions import Session
    from anchor.client.transactions import Condition, Outcome

TTL_SECONDS = 15.0
"""So long after a holder has died can the next one have its lock."""

RENEW_SHARE = 1 / 3
SAFE_SHARE = 2 / 3
GRACE_SHARE = 9 / 10
"""Of the session's time: when it is renewed, when the lock counts as lost, and when whatever it
guards has to have ended. Clocks may differ by what is left."""

_WAIT_SHARE = 1 / 10
_TRY_SHARE = 1 / 5
"""Of that time too: how long one question waits for the key before, and for its answer in all."""

RELEASE_SECONDS = 5.0

_AS_ENTRY = {"Accept": "application/json"}


class Line(NamedTuple):
    """Who has a lock, and who waits for it, in order; as of a revision, or a little later."""

    places: list[ListedKey]
    revision: int


class Lines:
    """Reads the lines of locks; ``seconds`` are the timeout and the patience of a call."""

    def __init__(self, calls: Caller, name: str | bytes, seconds: tuple[float, float]) -> None:
        if not name:
            raise ValueError("a lock has a name")
        self.prefix = (name.encode() if isinstance(name, str) else name) + b"/"
        self.seconds = seconds
        self._calls = calls

    async def read(self) -> Line:
        """Ask who is there. Other keys below the name are none of ours."""
        places: list[ListedKey] = []
        revision = 0
        after: bytes | None = b""
        while after is not None:
            query = urlencode({"prefix": self.prefix, "after": after})
            page = page_of(await self._call(Request("GET", f"/kv?{query}")))
            places += [each for each in page.entries if self._is_place(each)]
            revision = revision or page.revision
            after = page.next
        return Line(sorted(places, key=lambda each: each.create_revision), revision)

    async def first(self) -> Entry | None:
        """Ask who has the lock, and what it says of itself; None if nobody has it."""
        while places := (await self.read()).places:
            path = path_of(places[0].key)
            answer = await self._call(Request("GET", path, None, _AS_ENTRY))
            if answer.status != 404:
                return entry_of(answer)
        return None

    def _is_place(self, listed: ListedKey) -> bool:
        """Whether it is called after the session that it ends with; etcd's clients omit zeros."""
        session = (listed.session or "").encode()
        return bool(session) and listed.key[len(self.prefix) :] in {session, session.lstrip(b"0")}

    async def _call(self, request: Request) -> Answer:
        return await self._calls.call(request, Span.of(*self.seconds))


class PlaceLost(Exception):  # noqa: N818 - a turn of events, not an error
    """Others may be before us now, whoever waited or held before."""


class Holding:
    """What one does to get a lock and keep it, one thing at a time.

    ``seconds_left`` may be asked at any time, and ``keep`` be under way when it is released.
    """

    def __init__(self, calls: Caller, lines: Lines, value: str | bytes, ttl_seconds: float) -> None:
        self.token = 0
        self._calls = calls
        self._lines = lines
        self._value = value
        self._ttl_seconds = ttl_seconds
        self._session: Session | None = None
        self._lost: Session | None = None  # the last one whose lock was
        tell_in_child(self)

    def forked(self) -> None:
        """Leave the lock to the parent."""
        self._session = None

    @property
    def seconds_left(self) -> float:
        """So long nobody else can have the lock, whatever happens; 0 if it is not held."""
        is_lost = self._session is self._lost
        return 0.0 if is_lost or not self.token else self._left(SAFE_SHARE)

    @property
    def condition(self) -> Condition:
        """What holds in the cluster as long as this is the lock's holder."""
        if not self.token:
            raise RuntimeError("this lock is not held")
        return Key(self._key).create_revision == self.token

    @property
    def grace_seconds(self) -> float:
        """So long is left to end what it guarded, once it is lost."""
        return self._left(GRACE_SHARE)

    def _left(self, share: float) -> float:
        """How much of this share of the session's time."""
        session = self._session
        if session is None:
            return 0.0
        return max(0.0, session.used_at + share * session.ttl_seconds - clock())

    # ----------------------------------------------------------------- getting it

    async def acquire(self, wait_seconds: float | None) -> None:
        """Wait until it is ours. Raises Locked after so long, or another ClientError."""
        if self._session is not None or self.token:
            raise RuntimeError("this lock was acquired before, or is waited for: release it first")
        ends = math.inf if wait_seconds is None else clock() + wait_seconds
        try:
            while not await self._wait_in_line(ends):
                await self.release()  # and stand in line anew
        except BaseException:
            await self.release()
            raise

    async def _wait_in_line(self, ends: float) -> bool:
        """Take a place, and wait until it is the first one; False if it was lost meanwhile."""
        try:
            session = await self._line_up()
            while not self.token:
                try:
                    line = await self._lines.read()
                except ClientError as error:
                    if not may_pass(error):
                        raise
                    await self._renew_when_due(session)
                    continue
                ours = [place for place in line.places if place.key == self._key]
                if not ours:
                    return False
                place = line.places.index(ours[0])
                if place == 0:
                    self.token = ours[0].create_revision
                else:
                    before = line.places[place - 1]
                    await self._await_end_of(before, line.revision, session, ends)
        except PlaceLost:
            return False
        return self.seconds_left > 0

    async def _line_up(self) -> Session:
        """Put our key in line. If nobody is there, the lock is ours at once."""
        span = Span.of(*self._lines.seconds)
        self._session = session = await open_session(self._calls, self._ttl_seconds, span)
        self._key = self._place_of(session)
        put = {**Key(self._key).put(self._value), "session": session.id}
        nobody = Key(self._lines.prefix).unused_prefix()
        transaction = {"if": [nobody], "then": [put], "else": [put]}
        done = await self._transact(transaction, session, span)
        if done.succeeded:
            self.token = done.revision
        return session

    def _place_of(self, session: Session) -> bytes:
        return self._lines.prefix + session.id[:16].encode()

    async def _await_end_of(
        self, before: ListedKey, revision: int, session: Session, ends: float
    ) -> None:
        """Wait until a place that was there at this revision is not; keep our place meanwhile.

        It may return sooner. Raises PlaceLost, Locked or another ClientError.
        """
        ttl_seconds = self._ttl_seconds
        while True:
            await self._renew_when_due(session)
            if clock() >= ends:
                await self._give_up()
                return
            seconds = min(_WAIT_SHARE * ttl_seconds, ends - clock())
            wait = f"?wait={max(0, round(1000 * seconds))}ms&since={revision}"
            request = Request("GET", path_of(before.key) + wait, None, _AS_ENTRY)
            span = Span.of(_TRY_SHARE * ttl_seconds, _TRY_SHARE * ttl_seconds)
            try:
                answer = await self._calls.call(request, span)
            except Compacted:
                return
            except ClientError as error:
                if not may_pass(error):
                    raise
                continue  # it took all its time: the renewals will tell
            if answer.status == 404 or entry_of(answer).create_revision != before.create_revision:
                return  # it is gone, or has come back behind us
            revision = max(revision, revision_of(answer))

    async def _give_up(self) -> None:
        """Raise Locked, with what the holder says of itself; unless it is our turn by now."""
        try:
            first = await self._lines.first()
        except ClientError:
            first = None
        if first is None:
            raise Locked(None)
        if first.key != self._key:
            raise Locked(first.value, first.key)

    # ----------------------------------------------------------------- keeping it

    async def keep(self, is_released: Callable[[float], Awaitable[bool]]) -> bool:
        """Renew it until it is released, which is waited for so long each time.

        Returns False if it was lost instead. It may still be busy with that when the lock is taken
        again, and has nothing to say of the new one.
        """
        session = self._session
        if session is None:
            return await is_released(0.0)
        while not await is_released(max(0.0, _seconds_to_renewal(session))):
            try:
                await self._renew(session)
            except PlaceLost:
                self._lost = session
                return await is_released(0.0)
        return True

    async def _renew_when_due(self, session: Session) -> None:
        if _seconds_to_renewal(session) <= 0:
            await self._renew(session)

    async def _renew(self, session: Session) -> None:
        """Have the session's time begin anew; raises PlaceLost.

        The session is forgotten if others may be where we were already.
        """
        deadline = session.used_at + SAFE_SHARE * session.ttl_seconds
        span = Span(clock(), deadline, deadline)
        try:
            is_there = Key(self._place_of(session)).version != 0
            done = await self._transact({"if": [is_there]}, session, span)
        except ClientError:
            raise PlaceLost from None
        if not done.succeeded:
            self._forget(session)
            raise PlaceLost

    def _forget(self, session: Session) -> None:
        if self._session is session:
            self._session = None

    async def _transact(
        self, transaction: Mapping[str, Any], session: Session, span: Span
    ) -> Outcome:
        """Do a transaction as the next one of a session, which that renews."""
        headers = {"Content-Type": "application/json"}
        request = Request("POST", "/txn", json.dumps(transaction).encode(), headers)
        began = clock()
        try:
            answer = await self._calls.call(session.number(request), span)
        except SessionLost:
            self._forget(session)
            raise PlaceLost from None
        session.settle(began)
        return outcome_of(answer)

    # ----------------------------------------------------------------- letting it go

    async def release(self) -> None:
        """Let go of it, or of the place in line; if nobody hears that, it ends by itself."""
        session, self._session = self._session, None
        self.token = 0
        if session is None:
            return
        span = Span.of(RELEASE_SECONDS, RELEASE_SECONDS)
        with contextlib.suppress(ClientError):
            await self._calls.call(Request("DELETE", f"/sessions/{session.id}"), span)


class Held:
    """What the locks of both clients tell of what they hold."""

    def __init__(
        self, holding: Holding, wait: float | None, on_lost: Callable[[], None] | None
    ) -> None:
        self._holding = holding
        self._wait = wait
        self._on_lost = on_lost

    @property
    def token(self) -> int:
        """The fencing token; 0 before it is held, and after."""
        return self._holding.token

    @property
    def lost(self) -> bool:
        """Whether somebody else may have it, now or soon: stop what it guards."""
        return not self._holding.seconds_left

    @property
    def seconds_left(self) -> float:
        """So long nobody else can have it, even if the cluster is never heard of again."""
        return self._holding.seconds_left

    @property
    def condition(self) -> Condition:
        """What holds as long as this lock is held: for ``txn(if_=[lock.condition], then=[…])``."""
        return self._holding.condition

    @property
    def grace_seconds(self) -> float:
        """So long is left to end what it guarded, once it is lost."""
        return self._holding.grace_seconds


def _seconds_to_renewal(session: Session) -> float:
    return session.used_at + RENEW_SHARE * session.ttl_seconds - clock()
