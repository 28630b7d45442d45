"""The asynchronous iterator over entries."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Self

from anchor.client.aio.awaitable import AwaitsToSelf

if TYPE_CHECKING:
    from anchor.client.entries import Entry
    from anchor.client.items.reader import ItemReader


class Items(AwaitsToSelf):
    """See :class:`anchor.client.Items`. It starts when it is awaited, entered or iterated."""

    def __init__(self, reader: ItemReader) -> None:
        self._reader = reader
        self._reading = asyncio.Lock()

    @property
    def revision(self) -> int:
        """The revision of the snapshot. Raises RuntimeError before the start has determined it."""
        return self._reader.revision

    async def __aenter__(self) -> Self:
        async with self._reading:
            await self._reader.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        pass

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Entry:
        async with self._reading:
            entry = await self._reader.next()
        if entry is None:
            raise StopAsyncIteration
        return entry
