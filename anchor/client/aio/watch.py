"""Watches as iterators for ``async for``."""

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
    """What happens, one after the other, until it is closed."""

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
        """End it, also for another task that waits for what comes next."""
        self._followed.close()
        if not self._reading.locked():  # else whoever reads lets go of it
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
    """Changes in their order, each once, without end. ``close`` it, or use ``async with``.

    ``revision``: all changes up to there have been given out. A program that remembers it can end,
    begin anew and go on behind it with ``since``. To wait for the next change raises Compacted if
    it is forgotten, or Refused.
    """

    def __init__(self, following: Following) -> None:
        self._following = following
        super().__init__(following)

    @property
    def revision(self) -> int:
        """Up to where all changes have been given out; 0 before it has begun."""
        return self._following.revision

    async def begin_anew(self) -> None:
        """After Compacted, go on with what changes from now on: ``revision`` says where that is.

        It waits for the cluster as long as it takes; raises what waiting would not change.
        """
        async with self._reading:
            self._has_begun = True
            await self._following.begin_anew()


class Leaders(_Iterator[Leader]):
    """Who leads, and whoever does after that, without end. ``close`` it, or use ``async with``."""
