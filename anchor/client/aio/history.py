"""The asynchronous iterator over the results of ``log`` and ``diff``."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Self, TypeVar

from anchor.client.aio.awaitable import AwaitsToSelf
from anchor.client.history.blocking import BaseHistory

if TYPE_CHECKING:
    from anchor.client.history.reader import PageReader

T = TypeVar("T")


class History(BaseHistory[T], AwaitsToSelf):
    """See :class:`anchor.client.History`. It starts when it is awaited, entered or iterated."""

    def __init__(self, reader: PageReader[T]) -> None:
        super().__init__(reader)
        self._reading = asyncio.Lock()

    async def __aenter__(self) -> Self:
        async with self._reading:
            await self._reader.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        pass

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        async with self._reading:
            item = await self._reader.next()
        if item is None:
            raise StopAsyncIteration
        return item
