"""The records that writes replaced, for responses with ``prev_kv``."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING

from anchor.etcd.errors import Code, server_error
from anchor.etcd.responses.large import Position, Records, collect
from anchor.node.reads.context import INLINE_BYTES

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.etcd.responses.key_values import Record
    from anchor.node.reads.context import ReadContext
    from anchor.node.store import Store


type ChangeSlice = tuple[int, int, int]
"""A revision, and the start and end of a slice of its changes."""


def check_not_compacted(store: Store, revision: int) -> None:
    """Raise an EtcdError if the revision is compacted, so that the result cannot be read."""
    if not store.state.can_read(revision):
        raise server_error(Code.UNAVAILABLE, "request timed out")


def replaced_at(store: Store, revision: int) -> list[tuple[bytes, bytes | None]]:
    """Return what a revision replaced. Raises an EtcdError if that is compacted."""
    check_not_compacted(store, revision - 1)
    return store.reads.replaced_at(revision)


class PreviousValues:
    """Reads what the revisions of one request replaced, and caches one revision at a time."""

    def __init__(self, store: Store, context: ReadContext) -> None:
        self._store = store
        self.context = context
        self._pinned: dict[int, list[tuple[bytes, bytes | None]]] = {}

    def at(self, revision: int) -> list[tuple[bytes, bytes | None]]:
        """Return the changed keys in order, with their previous records. Raises an EtcdError."""
        if revision in self._pinned:
            return self._pinned[revision]
        context = self.context
        cached_revision, cached_bytes, changes = context.cache.get(self, (0, 0, []))
        if cached_revision != revision:
            changes = replaced_at(self._store, revision)
            size = sum([len(before) for _, before in changes if before])
            if size <= INLINE_BYTES // 8 or revision <= self._store.state.compacted:
                # It is small, or the node keeps no history from which to read it again.
                self._pinned[revision] = changes
            else:
                context.cache[self] = revision, size, changes
                context.cached_bytes += size - cached_bytes
        return changes  # type: ignore[no-any-return]

    def collect(self, slices: list[ChangeSlice]) -> list[Record] | Records:
        """Collect the previous records of these changes, where there were any."""

        def read(position: Position = (0, b"")) -> Iterator[Record]:
            return islice(self._records(slices), position[0], None)

        return collect(self.context, read(), read)

    def _records(self, slices: list[ChangeSlice]) -> Iterator[Record]:
        for index, (revision, start, end) in enumerate(slices):
            if index:
                self.context.take_scan_slot()
            yield from [(key, before) for key, before in self.at(revision)[start:end] if before]
