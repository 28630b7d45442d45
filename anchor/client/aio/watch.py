"""Asynchronous iterators over changes and over election leaders."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Generic, Self, TypeVar

from anchor.client.core.elections import Leader
from anchor.client.entries import Change

if TYPE_CHECKING:
    from types import TracebackType

    from anchor.client.core.watch_resume import Followed, Following

T = TypeVar("T")


class _Iterator(Generic[T]):
    """An asynchronous iterator that yields events until it is closed."""

    def __init__(self, followed: Followed[T]) -> None:
        self._followed = followed
        self._reading = asyncio.Lock()
        self._has_begun = False

    def __aiter__(self) -> Self:
        return self

    async def __aenter__(self) -> Self:
        async with self._reading:
            await self._begin()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the iterator. A task that waits for the next event stops iterating."""
        self._followed.close()
        if not self._reading.locked():  # otherwise the reading task disconnects
            self._followed.let_go()

    async def __anext__(self) -> T:
        async with self._reading:
            await self._begin()
            found = await self._followed.next()
        if found is None:
            raise StopAsyncIteration
        return found

    async def _begin(self) -> None:
        if not self._has_begun:
            await self._followed.begin()
            self._has_begun = True


class Watch(_Iterator[Change]):
    """Yields each change once and in order. Call ``close``, or use ``async with``.

    To resume after a restart, store ``revision`` and pass it as ``since``. Iterating raises
    Compacted if the next change was compacted, or Refused.
    """

    def __init__(self, following: Following) -> None:
        self._following = following
        super().__init__(following)

    @property
    def revision(self) -> int:
        """The revision up to which all changes were delivered; 0 before the watch starts."""
        return self._following.revision

    async def begin_anew(self) -> None:
        """After Compacted, restart at the current revision, which ``revision`` then reports.

        Waits indefinitely for an unavailable cluster, and raises only permanent errors.
        """
        async with self._reading:
            self._has_begun = True
            await self._following.begin_anew()


class Leaders(_Iterator[Leader]):
    """Yields the current leader, then each new one. Call ``close``, or use ``async with``."""
