"""Keeps readers from loading large history records again and again.

The record of a range deletion may have 16 MiB. It lies in a blob file, which RocksDB does not
cache, and an iterator loads a blob as soon as it arrives at the key, even if nobody asks for the
value. So iterations of other records must end before the history (:func:`upper_bound`), and those
of the history must find a cached record without a seek (:class:`HistoryCache`).
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import OrderedDict
from typing import TYPE_CHECKING

from anchor.fsm.encoding.records import HISTORY_PREFIX, PURGED_PREFIX, decode_applied
from anchor.fsm.mvcc.cache_limit import LARGE_RECORD_BYTES, MAX_GROWN_BYTES
from anchor.fsm.mvcc.records import decode_history_header, history_key
from anchor.system.cgroup_limits import memory_bytes

if TYPE_CHECKING:
    from rocksdict import Rdict, RdictIter, ReadOptions

    from anchor.fsm.store import Items, Iterate

UPPER_BOUNDS = PURGED_PREFIX, HISTORY_PREFIX
"""The ranges that hold deleted values begin at these keys."""

_MEMORY_SHARE = 16


def upper_bound(prefix: bytes) -> bytes | None:
    """Return the first of the ``UPPER_BOUNDS`` that follows all keys with ``prefix``, or None."""
    if not prefix or prefix >= HISTORY_PREFIX:
        return None
    return PURGED_PREFIX if prefix < PURGED_PREFIX else HISTORY_PREFIX


def open_iterator(family: Rdict, options: ReadOptions, bound: bytes | None) -> RdictIter:
    """Return an iterator that ends at ``bound``, which is set in ``options``.

    The bound must outlive the iterator, because RocksDB keeps only a pointer to it.
    """
    if bound is not None:
        options.set_iterate_upper_bound(bound)
    return family.iter(options)


class HistoryCache:
    """The large history records that were read last, shared by a state and all its views.

    Records never change, are added only at the end, and are removed only at the start. A reader's
    applied state therefore tells which of them it has, and writes invalidate nothing.
    """

    def __init__(self) -> None:
        self._max_bytes = min(MAX_GROWN_BYTES, memory_bytes() // _MEMORY_SHARE)
        self._size_bytes = 0
        self._was_used = False
        # Each record follows the lowest key from which a seek is known to find it.
        self._records: OrderedDict[bytes, tuple[bytes, bytes]] = OrderedDict()  # by last use
        self._keys: list[bytes] = []  # in order

    def iterate(self, stored: Iterate, applied_record: bytes | None, start: bytes) -> Items:
        """Yield the history from ``start`` on, of a store that has this applied state."""
        if applied_record is None:
            yield from stored(HISTORY_PREFIX, start)
            return
        applied = decode_applied(applied_record)
        oldest, newest = history_key(applied.trimmed + 1), history_key(applied.revision)
        while self._keys and self._keys[0] < oldest:
            self._remove(self._keys[0])
        start = max(start, oldest)
        items: Items | None = None
        while True:
            if self._keys and (item := self._find(start, newest)):
                items = None  # Advancing it would load this record.
            else:
                items = items or stored(HISTORY_PREFIX, start)
                if (item := next(items, None)) is None:
                    return
                if len(item[1]) >= LARGE_RECORD_BYTES:
                    self._add(start, *item)
            yield item
            start = item[0] + b"\0"

    def discard_unused(self) -> None:
        """Free the records, unless any was used since the last call."""
        while self._keys and not self._was_used:
            self._remove(self._keys[-1])
        self._was_used = False

    def _find(self, start: bytes, newest: bytes) -> tuple[bytes, bytes] | None:
        position = bisect_left(self._keys, start)
        if position == len(self._keys):
            return None
        key = self._keys[position]
        lowest, record = self._records[key]
        if start < lowest or key > newest:
            return None
        self._records.move_to_end(key)
        self._was_used = True
        return key, record

    def _add(self, start: bytes, key: bytes, record: bytes) -> None:
        lowest = min(start, history_key(decode_history_header(record).first_revision - 1) + b"\0")
        if key in self._records:
            self._remove(key)
        while self._records and self._size_bytes + len(record) > self._max_bytes:
            self._remove(next(iter(self._records)))
        self._records[key] = lowest, record
        insort(self._keys, key)
        self._size_bytes += len(record)
        self._was_used = True

    def _remove(self, key: bytes) -> None:
        self._size_bytes -= len(self._records.pop(key)[1])
        del self._keys[bisect_left(self._keys, key)]
