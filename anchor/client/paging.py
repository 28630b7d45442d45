"""The blocking iterators over results that are read a page at a time."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Generic, Protocol, Self, TypeVar

from anchor.client.entries import Entry
from anchor.client.sync_io import run_sync

if TYPE_CHECKING:
    from anchor.client.history.reader import PageReader
    from anchor.client.items import ItemReader

T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)


class Reader(Protocol[T_co]):
    """An ``ItemReader`` or a ``PageReader``."""

    async def start(self) -> None:
        """Read the first page, unless that was done."""

    async def next(self) -> T_co | None:
        """Return the next item, or None after the last."""


class BaseHistory(Generic[T]):
    """The attributes that the blocking and the asyncio ``History`` share."""

    _reader: PageReader[T]

    @property
    def from_revision(self) -> int:
        """The revision of the old state. A log has the changes after it."""
        return self._reader.extent.from_revision

    @property
    def to_revision(self) -> int:
        """The revision of the new state. A watch with this ``since`` yields every later change."""
        return self._reader.extent.to_revision

    @property
    def restricted(self) -> bool:
        """Whether, with ``readable=True``, the user may read only a part of the prefix."""
        return self._reader.extent.restricted


class _Iterator(Generic[T]):
    """Reads the first page at once, and each later page when its first item is needed."""

    def __init__(self, reader: Reader[T]) -> None:
        self._reader = reader
        self._reading = threading.Lock()
        run_sync(reader.start())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        pass

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> T:
        with self._reading:
            item = run_sync(self._reader.next())
        if item is None:
            raise StopIteration
        return item


class Items(_Iterator[Entry]):
    """Yields the entries of one snapshot in key order. It holds nothing that must be closed.

    Iterating raises Compacted if the snapshot's revision was compacted. After any other
    ClientError, iterating again continues with the next entry.
    """

    _reader: ItemReader

    @property
    def revision(self) -> int:
        """The revision of the snapshot. A watch with this ``since`` yields every later change."""
        return self._reader.revision


class History(BaseHistory[T], _Iterator[T]):
    """Yields the results of ``log`` or ``diff``. It holds nothing that must be closed.

    Iterating raises Compacted if the remaining results were compacted. After any other ClientError,
    iterating again continues with the next result.
    """

    _reader: PageReader[T]
