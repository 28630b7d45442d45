"""The asynchronous iterators over results that are read a page at a time."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Generic, Self, TypeVar

from anchor.client.core.awaitable import AwaitsToSelf
from anchor.client.entries import Entry
from anchor.client.paging import BaseHistory

if TYPE_CHECKING:
    from anchor.client.history.reader import PageReader
    from anchor.client.items import ItemReader
    from anchor.client.paging import Reader

T = TypeVar("T")


class _Iterator(AwaitsToSelf, Generic[T]):
    """Reads the first page when it is awaited, entered or iterated."""

    def __init__(self, reader: Reader[T]) -> None:
        self._reader = reader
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


class Items(_Iterator[Entry]):
    """See :class:`anchor.client.Items`. It starts when it is awaited, entered or iterated."""

    _reader: ItemReader

    @property
    def revision(self) -> int:
        """The revision of the snapshot. Raises RuntimeError before the start has determined it."""
        return self._reader.revision


class History(BaseHistory[T], _Iterator[T]):
    """See :class:`anchor.client.History`. It starts when it is awaited, entered or iterated."""

    _reader: PageReader[T]
