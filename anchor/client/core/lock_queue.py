"""Reads the queue of a lock or semaphore, decides who holds it, and waits for it to change.

A contender's queue key is ``NAME/SESSION``. A semaphore's contender also has the empty key
``NAME/SESSION.limit=N``, which is created in the same transaction. Any other contender, including
an etcd client or an earlier release, has a limit of 1 and sees a semaphore's keys as a lock's.

The holders are the longest head of the queue whose length is within the limit of each of its
members. No holder's limit is therefore ever exceeded, even if the limits differ. Contenders join
only at the tail, so a holder remains one until it leaves. :mod:`anchor.fsm.listing` lists holders
by the same rule.
"""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import urlencode

from anchor.client.clock import clock
from anchor.client.connections import Request
from anchor.client.core.arguments import to_bytes
from anchor.client.core.responses import PARSE_ERRORS, not_anchor, revision_of
from anchor.client.core.retry import TimeBudget
from anchor.client.entries import change_of, entry_of, page_of, path_of
from anchor.client.errors import Unreachable

if TYPE_CHECKING:
    from anchor.client.connections import Response
    from anchor.client.core.retry import Caller
    from anchor.client.entries import Entry, ListedKey

MAX_LIMIT = 100_000
"""The most sessions that a cluster can be configured for. Each holder needs one."""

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
        self._caller = caller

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

    async def read_holders(self) -> tuple[Entry | None, list[bytes]]:
        """Return the first holder's entry, or None if the lock is free, and all holders' keys."""
        while keys := [each.key for each in (await self.read()).holders]:
            response = await self._call(Request("GET", path_of(keys[0]), None, _ACCEPT_JSON))
            if response.status != 404:
                return entry_of(response), keys
        return None, []

    async def poll(
        self, listed: ListedKey, since: int, seconds: float, budget: TimeBudget
    ) -> int | None:
        """Wait up to ``seconds`` for an entry to be written or deleted after a revision.

        Return None if it was, and otherwise the revision from which to continue.
        """
        wait = f"?wait={max(0, round(1000 * seconds))}ms&since={since}"
        request = Request("GET", path_of(listed.key) + wait, None, _ACCEPT_JSON)
        response = await self._caller.call(request, budget)
        if response.status == 404:
            return None
        entry = entry_of(response)
        if entry.create_revision != listed.create_revision or entry.mod_revision > since:
            return None
        return max(since, revision_of(response))

    async def watch_holders(
        self, snapshot: QueueSnapshot, seconds: float, budget: TimeBudget
    ) -> int | None:
        """Wait up to ``seconds`` for any holder to leave, or until the connection breaks.

        Return None if one left, and otherwise the revision from which to continue.
        """
        deadline = clock() + seconds
        holders = {each.key for each in snapshot.holders}
        query = urlencode({"prefix": self.prefix, "since": snapshot.revision})
        request = Request("GET", f"/watch?{query}", is_streaming=True)
        response = await self._caller.call(request, budget)
        if (stream := response.stream) is None:
            raise not_anchor(response)
        try:
            rest = b""
            while (left := deadline - clock()) > 0 and (chunk := await stream.read_chunk(left)):
                *lines, rest = (rest + chunk).split(b"\n")
                changes = (change_of(each) for each in map(json.loads, lines) if "key" in each)
                if any(each.entry is None and each.key in holders for each in changes):
                    return None
        except Unreachable:  # which includes the timeout
            pass
        except PARSE_ERRORS:
            raise not_anchor(response) from None
        finally:
            stream.abort()  # a forked child may share the socket
            stream.close()
        return snapshot.revision

    def _is_queue_entry(self, listed: ListedKey) -> bool:
        """Return whether the key is named after its session. etcd clients omit leading zeros."""
        session = (listed.session or "").encode()
        return bool(session) and listed.key[len(self.prefix) :] in {session, session.lstrip(b"0")}

    async def _call(self, request: Request) -> Response:
        return await self._caller.call(request, TimeBudget.start(*self.timeouts))
