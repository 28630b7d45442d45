"""The blocking iterator over entries."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Self

from anchor.client.sync_io import run_sync

if TYPE_CHECKING:
    from anchor.client.entries import Entry
    from anchor.client.items.reader import ItemReader


class Items:
    """Yields the entries of one snapshot in key order. It holds nothing that must be closed.

    Iterating raises Compacted if the snapshot's revision was compacted. After any other
    ClientError, iterating again continues with the next entry.
    """

    def __init__(self, reader: ItemReader) -> None:
        self._reader = reader
        self._reading = threading.Lock()
        run_sync(reader.start())

    @property
    def revision(self) -> int:
        """The revision of the snapshot. A watch with this ``since`` yields every later change."""
        return self._reader.revision

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        pass

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Entry:
        with self._reading:
            entry = run_sync(self._reader.next())
        if entry is None:
            raise StopIteration
        return entry
