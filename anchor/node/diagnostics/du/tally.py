"""Adds up keys by sub-prefix, in one pass and in memory that depends only on the limit.

The keys arrive in order, so those of one sub-prefix are adjacent. A sub-prefix is complete when the
first key outside it arrives, and is then either among the largest so far or forgotten.

A sub-prefix ends with the first separator that does not directly follow the prefix. The children
of ``""`` therefore include ``/registry/`` rather than ``/``, and ``app`` has the same children as
``app/``, besides those such as ``apple/``.
"""

from __future__ import annotations

import heapq
from typing import TYPE_CHECKING, NamedTuple

from anchor.fsm import KEY_PREFIX, MalformedStateError
from anchor.fsm.encoding.records import HEADER_BYTES_BY_FORMAT

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.fsm.store import Items

_NO_PREFIX = b"\0"  # no stored key starts with it
_STEP_BYTES = 64 << 10  # read between two pauses; this takes about 0.1 ms
_KEY_COST_BYTES = 512  # the time that a key takes, expressed in bytes


class Child(NamedTuple):
    """A sub-prefix, or one key. ``size_bytes`` is the length of its keys and values."""

    name: bytes
    is_prefix: bool
    keys: int
    size_bytes: int


class _Largest:
    """The largest children offered so far. Among those of equal size, the earlier ones stay."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._heap: list[tuple[int, int, bytes, bool, int]] = []
        self._offers = 0
        self.threshold_bytes = 0  # only a larger child may be offered

    def offer(self, stored_name: bytes, keys: int, size_bytes: int, *, is_prefix: bool) -> None:
        self._offers += 1
        item = size_bytes, -self._offers, stored_name, is_prefix, keys
        if len(self._heap) < self._limit:
            heapq.heappush(self._heap, item)
        else:
            heapq.heapreplace(self._heap, item)
        if len(self._heap) == self._limit:
            self.threshold_bytes = self._heap[0][0]

    def in_order(self) -> list[Child]:
        return [
            Child(name[len(KEY_PREFIX) :], is_prefix, keys, size_bytes)
            for size_bytes, _, name, is_prefix, keys in sorted(self._heap, reverse=True)
        ]


class Tally:
    """The totals of a prefix. Call ``add`` for each range in key order, then ``finish`` once."""

    def __init__(self, prefix: bytes, separator: bytes, limit: int) -> None:
        self._separator = separator
        self._search_from = len(KEY_PREFIX) + len(prefix) + 1
        self._children, self._keys = _Largest(limit), _Largest(limit)
        # The sub-prefix of the last key as a stored key, and the totals before its first key.
        self._open = _NO_PREFIX, 0, 0
        self.child_count = self.key_count = self.size_bytes = 0

    def add(self, items: Items, end: bytes, pause: Callable[[], None]) -> None:
        """Count the items before the stored key ``end``. Raises MalformedStateError."""
        # This loop runs for every key, so it keeps its state in local variables.
        keys, total_bytes, child_count = self.key_count, self.size_bytes, self.child_count
        current, keys_before, bytes_before = self._open
        largest, children = self._keys, self._children
        separator, search_from = self._separator, self._search_from
        overheads = {n: size + len(KEY_PREFIX) for n, size in HEADER_BYTES_BY_FORMAT.items()}
        step_bytes = 0
        for key, record in items:
            if key >= end:
                break
            try:
                size_bytes = len(key) + len(record) - overheads[record[0]]
            except LookupError:
                raise MalformedStateError("a value record has an unknown format") from None
            if size_bytes > largest.threshold_bytes:
                largest.offer(key, 1, size_bytes, is_prefix=False)
            if not key.startswith(current):
                child_count += 1
                added_bytes = total_bytes - bytes_before
                if added_bytes > children.threshold_bytes and current is not _NO_PREFIX:
                    children.offer(current, keys - keys_before, added_bytes, is_prefix=True)
                current, keys_before, bytes_before = _NO_PREFIX, keys, total_bytes
                if (position := key.find(separator, search_from)) >= 0:
                    current = key[: position + len(separator)]
                elif size_bytes > children.threshold_bytes:
                    children.offer(key, 1, size_bytes, is_prefix=False)
            keys += 1
            total_bytes += size_bytes
            step_bytes += size_bytes + _KEY_COST_BYTES
            if step_bytes >= _STEP_BYTES:
                step_bytes = 0
                pause()
        self.key_count, self.size_bytes, self.child_count = keys, total_bytes, child_count
        self._open = current, keys_before, bytes_before

    def finish(self) -> tuple[list[Child], list[Child]]:
        """Return the largest children and the largest keys, each largest first."""
        current, keys_before, bytes_before = self._open
        added_bytes = self.size_bytes - bytes_before
        if added_bytes > self._children.threshold_bytes and current is not _NO_PREFIX:
            self._children.offer(current, self.key_count - keys_before, added_bytes, is_prefix=True)
        return self._children.in_order(), self._keys.in_order()
