"""Asynchronous iterators over changes and over election leaders."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Generic, Self, TypeVar

from anchor.client.core.awaitable import AwaitsToSelf
from anchor.client.core.elections import Leader
from anchor.client.entries import Change

if TYPE_CHECKING:
    from anchor.client.core.watch_resume import EventSource, ResumingWatch

T = TypeVar("T")


class _Iterator(AwaitsToSelf, Generic[T]):
    """An asynchronous iterator that yields events until it is closed."""

    def __init__(self, source: EventSource[T]) -> None:
        self._source = source
        self._reading = asyncio.Lock()
        self._has_started = False

    def __aiter__(self) -> Self:
        return self

    async def __aenter__(self) -> Self:
        async with self._reading:
            await self._start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the iterator. A task that waits for the next event stops iterating."""
        self._source.close()
        if not self._reading.locked():  # otherwise the reading task disconnects
            self._source.disconnect()

    async def __anext__(self) -> T:
        async with self._reading:
            await self._start()
            event = await self._source.next()
        if event is None:
            raise StopAsyncIteration
        return event

    async def _start(self) -> None:
        if not self._has_started:
            await self._source.start()
            self._has_started = True


class Watch(_Iterator[Change]):
    """Yields each change once and in order. Call ``close``, or use ``async with``.

    To resume after a restart, store ``revision`` and pass it as ``since``. Iterating raises
    Compacted if the next change was compacted, or Refused.
    """

    def __init__(self, following: ResumingWatch) -> None:
        self._watch = following
        super().__init__(following)

    @property
    def revision(self) -> int:
        """The revision up to which all changes were delivered; 0 before the watch starts."""
        return self._watch.revision

    async def begin_anew(self) -> None:
        """After Compacted, restart at the current revision, which ``revision`` then reports.

        Waits indefinitely for an unavailable cluster, and raises only permanent errors.
        """
        async with self._reading:
            self._has_started = True
            await self._watch.restart()


class Leaders(_Iterator[Leader]):
    """Yields the current leader, then each new one. Call ``close``, or use ``async with``."""
