"""The blocking iterator over the results of ``log`` and ``diff``."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Generic, Self, TypeVar

from anchor.client.sync_io import run_sync

if TYPE_CHECKING:
    from anchor.client.history.reader import PageReader

T = TypeVar("T")


class BaseHistory(Generic[T]):
    """The attributes that the blocking and the asyncio iterator share."""

    def __init__(self, reader: PageReader[T]) -> None:
        self._reader = reader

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


class History(BaseHistory[T]):
    """Yields the results of ``log`` or ``diff``. It holds nothing that must be closed.

    Iterating raises Compacted if the remaining results were compacted. After any other ClientError,
    iterating again continues with the next result.
    """

    def __init__(self, reader: PageReader[T]) -> None:
        super().__init__(reader)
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
