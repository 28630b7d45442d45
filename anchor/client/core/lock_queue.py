"""Reads the queue of a lock or semaphore, and waits for a turn in it.

A contender's queue key is ``NAME/SESSION``. A semaphore's contender also has the empty key
``NAME/SESSION.limit=N``, which is created in the same transaction. Any other contender, including
an etcd client or an earlier release, has a limit of 1 and sees a semaphore's keys as a lock's.

The holders are the longest head of the queue whose length is within the limit of each of its
members. No holder's limit is therefore ever exceeded, even if the limits differ. Contenders join
only at the tail, so a holder remains one until it leaves. The node applies this rule
(:mod:`anchor.node.reads.lock_queues`), so no request's cost depends on the number of waiters.

A released node cannot do that. The client then lists the whole queue, and polls its predecessor.
"""

from __future__ import annotations

import json
import math
import re
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import urlencode

from anchor.client.clock import clock
from anchor.client.core.retry import TimeBudget
from anchor.client.entries import bytes_of, entry_of, page_of, path_of
from anchor.client.errors import Compacted, Refused, Unreachable
from anchor.client.http.arguments import to_bytes
from anchor.client.http.connections import Request
from anchor.client.http.responses import (
    PARSE_ERRORS,
    UPGRADING,
    json_object,
    not_anchor,
    parsing,
    revision_of,
)
from anchor.conventions.defaults import MAX_LOCK_HOLDERS

if TYPE_CHECKING:
    from anchor.client.core.retry import Caller
    from anchor.client.entries import Entry, ListedKey
    from anchor.client.http.connections import Response

MAX_LIMIT = MAX_LOCK_HOLDERS

HOLDING, WAITING, GONE = "holding", "waiting", "gone"

REPORT_SECONDS = 2.0
"""The longest interval of a node's reports, which cost it less than checks of a silent stream."""

_REREAD_SECONDS = 0.2
"""The nth waiter for a semaphore on a released node lists the queue after n times this interval."""

_MAX_LINE_BYTES = 1 << 16
_LIMIT_KEY = re.compile(rb"([0-9a-f]{16})\.limit=([1-9][0-9]{0,8})")
_ACCEPT_JSON = {"Accept": "application/json"}


def check_limit(limit: object) -> None:
    """Raise TypeError or ValueError unless this is a valid limit for a semaphore."""
    if not isinstance(limit, int) or isinstance(limit, bool):
        raise TypeError(f"limit must be an int, the number of concurrent holders, not {limit!r}")
    if not 1 <= limit <= MAX_LIMIT:
        raise ValueError(f"limit must be from 1 to {MAX_LIMIT} concurrent holders, not {limit}")


def limit_key(queue_key: bytes, limit: int) -> bytes:
    """Return the key that announces a contender's limit."""
    return b"%b.limit=%d" % (queue_key, limit)


class QueueSnapshot(NamedTuple):
    """The holders followed by the waiters, as of ``revision`` or slightly later.

    ``limits`` has the limit of each entry.
    """

    entries: list[ListedKey]
    revision: int
    limits: list[int]

    @property
    def holders(self) -> list[ListedKey]:
        """The entries that hold the lock."""
        lowest = len(self.limits)
        for position, limit in enumerate(self.limits):
            lowest = min(lowest, limit)
            if position >= lowest:
                return self.entries[:position]
        return self.entries

    def may_share(self, position: int) -> bool:
        """Return whether an entry exists here and may hold the lock along with its predecessor."""
        return position < len(self.limits) and min(self.limits[position - 1 : position + 1]) > 1


class LockQueue:
    """Reads a lock's queue. ``timeouts`` are the client's ``timeout`` and ``patience``."""

    def __init__(self, caller: Caller, name: str | bytes, seconds: tuple[float, float]) -> None:
        name = to_bytes(name, "name")
        if not name:
            raise ValueError("the lock name must not be empty")
        self.prefix = name + b"/"
        self.timeouts = seconds
        self.caller = caller

    async def read(self) -> QueueSnapshot:
        """Return the queue, ignoring unrelated keys under the lock's name."""
        entries: list[ListedKey] = []
        limits: dict[str | None, int] = {}  # by session
        revision = 0
        after: bytes | None = b""
        while after is not None:
            query = urlencode({"prefix": self.prefix, "after": after})
            page = page_of(await self._call(Request("GET", f"/kv?{query}")))
            for listed in page.entries:
                match = _LIMIT_KEY.fullmatch(listed.key, len(self.prefix))
                if self._is_queue_entry(listed):
                    entries.append(listed)
                elif match and match[1].decode() == listed.session:
                    limits.setdefault(listed.session, int(match[2]))
            revision = revision or page.revision
            after = page.next
        entries.sort(key=lambda each: each.create_revision)
        return QueueSnapshot(entries, revision, [limits.get(each.session, 1) for each in entries])

    async def first(self) -> Entry | None:
        """Return the first holder's entry, or None if the lock is free."""
        return (await self.read_holders())[0]

    async def read_holders(self) -> tuple[Entry | None, int]:
        """Return the first holder's entry, or None if the lock is free, and how many hold it."""
        while True:
            key, count = await self._read_head()
            if not count:
                return None, 0
            response = await self._call(Request("GET", path_of(key), None, _ACCEPT_JSON))
            if response.status != 404:
                return entry_of(response), count

    async def _read_head(self) -> tuple[bytes, int]:
        query = urlencode({"name": self.prefix[:-1]})
        try:
            response = await self._call(Request("GET", f"/locks/holders?{query}"))
        except Refused as error:
            if error.code != UPGRADING:
                raise
            holders = (await self.read()).holders
            return holders[0].key if holders else b"", len(holders)
        fields = json_object(response)
        with parsing(response):
            count = int(fields["holders"])
            return bytes_of(fields["key"], fields["key_encoding"]) if count else b"", count

    async def open_turn(
        self, key: bytes, heartbeat_seconds: float, budget: TimeBudget
    ) -> Turn | PolledTurn:
        """Start waiting for a key's turn. The caller must close the result. Raises ClientError."""
        milliseconds = round(1000 * min(heartbeat_seconds, REPORT_SECONDS))
        query = urlencode({"key": key, "heartbeat": f"{milliseconds}ms"})
        request = Request("GET", f"/locks/wait?{query}", is_streaming=True)
        try:
            return Turn(await self.caller.call(request, budget))
        except Refused as error:
            if error.code != UPGRADING:
                raise
        return PolledTurn(self, await self.read(), key, heartbeat_seconds / 2)

    async def poll(
        self, listed: ListedKey, since: int, seconds: float, budget: TimeBudget
    ) -> int | None:
        """Wait up to ``seconds`` for an entry to be written or deleted after a revision.

        Return None if it was, and otherwise the revision from which to continue.
        """
        wait = f"wait={max(0, round(1000 * seconds))}ms&since={since}"
        request = Request("GET", path_of(listed.key, wait), None, _ACCEPT_JSON)
        response = await self.caller.call(request, budget)
        if response.status == 404:
            return None
        entry = entry_of(response)
        if entry.create_revision != listed.create_revision or entry.mod_revision > since:
            return None
        return max(since, revision_of(response))

    def _is_queue_entry(self, listed: ListedKey) -> bool:
        """Return whether the key is named after its session. etcd clients omit leading zeros."""
        session = (listed.session or "").encode()
        return bool(session) and listed.key[len(self.prefix) :] in {session, session.lstrip(b"0")}

    async def _call(self, request: Request) -> Response:
        return await self.caller.call(request, TimeBudget.start(*self.timeouts))


class Turn:
    """The state of one queue key, as ``GET /locks/wait`` reports it."""

    def __init__(self, response: Response) -> None:
        if response.stream is None and response.status != 204:
            raise not_anchor(response)
        self._response = response
        self._partial_line = b""

    async def next_state(self, seconds: float) -> str | None:
        """Wait for the next report. Return None if there is none in time, or no further one."""
        if (stream := self._response.stream) is None:
            return HOLDING
        lines: list[bytes] = []
        try:
            while not lines:
                if not (chunk := await stream.read_chunk(seconds)):
                    return None
                *lines, self._partial_line = (self._partial_line + chunk).split(b"\n")
                if len(self._partial_line) > _MAX_LINE_BYTES:
                    raise not_anchor(self._response)
            state = json.loads(lines[-1]).get("state")
        except Unreachable:
            return None
        except PARSE_ERRORS:
            raise not_anchor(self._response) from None
        return state if state in (HOLDING, WAITING, GONE) else None

    def close(self) -> None:
        """Close the connection."""
        if (stream := self._response.stream) is not None:
            stream.abort()  # a forked child may share the socket
            stream.close()


class PolledTurn:
    """A ``Turn`` on a released node. It ends whenever the queue has to be listed again."""

    def __init__(
        self, queue: LockQueue, snapshot: QueueSnapshot, key: bytes, poll_seconds: float
    ) -> None:
        keys = [each.key for each in snapshot.entries]
        position = keys.index(key) if key in keys else -1
        rank = position - len(snapshot.holders) + 1  # among the waiters
        self._state = GONE if position < 0 else HOLDING if rank <= 0 else WAITING
        self._has_reported = False
        self._queue = queue
        self._revision = snapshot.revision
        self._predecessor = snapshot.entries[position - 1 : position]
        self._poll_seconds = poll_seconds
        is_shared = rank > 0 and snapshot.may_share(position)
        self._reread_at = clock() + rank * _REREAD_SECONDS if is_shared else math.inf

    async def next_state(self, seconds: float) -> str | None:
        """Report the listed state first, and then wait for the predecessor. Raises ClientError."""
        if self._state != WAITING or not self._has_reported:
            self._has_reported = True
            return self._state
        if (left := self._reread_at - clock()) <= 0:
            return None
        seconds = min(seconds, left, self._poll_seconds)
        budget = TimeBudget.start(2 * self._poll_seconds)
        try:
            revision = await self._queue.poll(self._predecessor[0], self._revision, seconds, budget)
        except Compacted:
            return None
        self._revision = revision or 0
        return None if revision is None else WAITING

    def close(self) -> None:
        """Do nothing: no request is open."""
