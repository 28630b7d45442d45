"""Elections: who has a lock, leads; and says so by the value of the key that is first in line."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from anchor.client.core.responses import may_pass
from anchor.client.core.retry import Span
from anchor.client.errors import ClientError, Compacted
from anchor.frozen import frozen

if TYPE_CHECKING:
    from anchor.client.connections import Stream
    from anchor.client.core.lock_protocol import Lines
    from anchor.client.core.retry import Backoff, Calls
    from anchor.client.core.watch_resume import Following
    from anchor.client.entries import Entry


@frozen
class Leader:
    """Who leads: what it says of itself, and its token, which is higher for each new leader."""

    value: bytes
    token: int


def leader_of(entry: Entry | None) -> Leader | None:
    """Give who leads, by the first key in line."""
    return None if entry is None else Leader(entry.value, entry.create_revision)


class Succession:
    """Follows who leads, one thing at a time: whoever calls sees to that.

    It looks who is first whenever the key of the one that was goes or changes.
    """

    def __init__(self, calls: Calls, lines: Lines, following: Following) -> None:
        self._calls = calls
        self._lines = lines
        self._following = following
        self._first: Entry | None = None
        self._is_known = False  # that this one is still the first
        self._closed = False

    async def begin(self) -> None:
        """Have a node tell what changes. Once, and first."""
        await self._following.begin()

    async def next(self) -> Leader | None:
        """Wait until there is another leader than at the last time; None if it was closed."""
        before = self._first
        while not self._closed:
            if not self._is_known:
                self._first = await self._look()
                self._is_known = True
                if self._first is not None and self._first != before:
                    return leader_of(self._first)
            await self._follow()
        return None

    async def _follow(self) -> None:
        """Wait for a change after which another one may lead."""
        try:
            change = await self._following.next()
        except Compacted:
            await self._following.begin_anew()
            self._is_known = False
        else:
            self._is_known = (
                change is not None and self._first is not None and change.key != self._first.key
            )

    async def _look(self) -> Entry | None:
        """Ask who is first, however long the cluster is away; raises what waiting cannot change."""
        backoff: Backoff = self._calls.backoff(Span.of(math.inf, math.inf))
        while not self._closed:
            try:
                return await self._lines.first()
            except ClientError as error:
                if not may_pass(error):
                    raise
            await backoff.pause()
        return None

    def close(self) -> None:
        """End it, also for whoever waits for the next leader."""
        self._closed = True
        self._following.close()

    def let_go(self) -> None:
        """Close the connection; not while somebody reads."""
        self._following.let_go()

    def leave(self) -> Stream | None:
        """Give the connection away."""
        return self._following.leave()
