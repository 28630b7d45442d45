"""Reads a state that keeps changing: a consistent view of it, or only its keys."""

from __future__ import annotations

from functools import cached_property, partial
from time import perf_counter
from typing import TYPE_CHECKING

from rocksdict import ReadOptions

from anchor.fsm import LiveKeys, load_revocations
from anchor.fsm.bodies import BODY_PREFIX
from anchor.fsm.encoding.records import APPLIED_KEY, HISTORY_PREFIX
from anchor.storage import rocks
from anchor.storage.errors import StorageError, translate
from anchor.storage.state import separation
from anchor.storage.state.history_cache import UPPER_BOUNDS, open_iterator, upper_bound

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from anchor.storage.state.database import RocksState


MAX_SCAN_SECONDS = 0.001
"""RocksDB loads the blocks around the keys, so the time per key depends on their records."""


class _StoredRecords:
    """All records of a state at one moment, read through RocksDB iterators."""

    def __init__(self, state: RocksState, *, fill_cache: bool) -> None:
        self._path = state.path
        self.keys_only = False
        self._read = state.record_cache.read if fill_cache else separation.whole_record
        self._gaps: dict[bytes, tuple[bytes, bytes | None]] = {}  # by the first byte of the keys
        self._history_cache = state.history_cache
        options = ReadOptions if fill_cache else rocks.scan_options
        try:
            self._iterators = {
                bound: open_iterator(state.family(), options(), bound)
                for bound in (*UPPER_BOUNDS, None)
            }
            self._bodies = None
            if state.has_stubs:
                self._bodies = separation.PinnedBodies(state.family(), state.path, options())
        except Exception as error:  # noqa: BLE001 - the binding raises nothing narrower
            raise translate(error, self._path) from None

    def get(self, key: bytes) -> bytes | None:
        """Return a key's record, and remember the range without keys that a miss reveals.

        A miss steps over RocksDB's tombstones up to the next key. After 100,000 deletions that
        takes 10 ms, and readers of the history look up each of those keys in turn.
        """
        if key[:1] == BODY_PREFIX and self._bodies is not None:
            return self._bodies.get(key)
        start, end = self._gaps.get(key[:1], (b"", b""))
        if start <= key and (end is None or key < end):
            return None
        found_key, record = next(self.iterate(key), (b"", b""))
        if found_key == key:
            return record
        self._gaps[key[:1]] = key, found_key or self._iterators[upper_bound(key)].key()
        return None

    @cached_property
    def _applied_record(self) -> bytes | None:
        return self.get(APPLIED_KEY)

    def iterate(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        iterator = self._iterators[upper_bound(prefix)]
        if prefix == HISTORY_PREFIX:
            stored = partial(rocks.iterate, iterator, self._path)
            return self._history_cache.iterate(stored, self._applied_record, start)
        if self._bodies is None:
            return rocks.iterate(iterator, self._path, prefix, start)
        start = max(start, separation.AFTER_BODIES)
        items = rocks.iterate(iterator, self._path, prefix, start)
        if self.keys_only:
            return separation.with_headers(items)
        return separation.with_bodies(items, self._bodies.get, self._path, self._read)

    def close(self) -> None:
        del self._iterators, self._bodies


class StateView:
    """A read-only ``fsm.StateStore`` that shows the state as it was when the view was opened.

    It wraps RocksDB iterators, because the binding's snapshots iterate over the current data
    when given read options. A view does not block writes, but pins its data on disk until it is
    closed. Use it from one thread at a time, for one iteration at a time.

    It hides the keys of ended sessions that are not purged yet. An iteration may skip many of
    them, and calls ``on_skip`` for each, so that the caller can yield. ``fill_cache`` is for
    reads that clients repeat: it keeps the blocks in the block cache.
    """

    def __init__(
        self,
        state: RocksState,
        on_skip: Callable[[bytes], object] = len,
        *,
        fill_cache: bool = False,
    ) -> None:
        self.path = state.path
        self._records = _StoredRecords(state, fill_cache=fill_cache)
        self._live = LiveKeys(self._records, load_revocations(self._records), on_skip)
        state.views.add(self)
        self._views = state.views

    def get(self, key: bytes) -> bytes | None:
        """Return the record at ``key``, or None."""
        return self._live.get(key)

    def get_many(self, keys: list[bytes]) -> list[bytes | None]:
        """Return the records at these keys."""
        return [self.get(key) for key in keys]

    peek, peek_many = get, get_many

    def iterate(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield the keys with ``prefix`` from ``start`` on, in order, with their records."""
        return self._live.iterate(prefix, start)

    def scan(self, start: bytes, *, keys_only: bool = False) -> Iterator[tuple[bytes, bytes]]:  # noqa: ARG002
        """Yield all keys from ``start`` on, in order, with their records."""
        return self.iterate(b"", start)

    def set_keys_only(self, *, keys_only: bool) -> None:
        """Choose whether later reads may cut the records of keys short, after their headers."""
        self._records.keys_only = keys_only

    def write(self, changes: Mapping[bytes, bytes | None]) -> None:  # noqa: ARG002
        """Raise StorageError, because a view is read-only."""
        raise StorageError(f"{self.path}: a view of the state is read-only")

    def close(self) -> None:
        """Release the iterators."""
        self._records.close()
        self._views.discard(self)


def scan_keys(state: RocksState, start: bytes, end: bytes, limit: int) -> tuple[list[bytes], bool]:
    """Return the first keys of a range, and whether they are all. Raises CorruptionError.

    It returns at most ``limit`` keys, and may stop after the second if reading them is slow.
    """
    iterator = state.family().iter(rocks.scan_options())
    current_key, advance = iterator.key, iterator.next
    keys: list[bytes] = []
    iterator.seek(start)
    deadline = perf_counter() + MAX_SCAN_SECONDS
    while (key := current_key()) is not None and key < end:
        keys.append(key)
        if len(keys) == limit or (perf_counter() > deadline and len(keys) > 1):
            return keys, False
        advance()
    rocks.check_status(iterator, state.path)
    return keys, True
