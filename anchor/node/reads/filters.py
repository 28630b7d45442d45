"""Narrows the keys that a listing sees: to some ranges, or to those that contain a text."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.fsm import KEY_PREFIX

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.fsm import KeyRange
    from anchor.fsm.listing import IterableStore

SEARCH_KEYS, SEARCH_BYTES = 50_000, 16 << 20
"""One page of a search passes over at most this many keys and bytes that do not match."""


class KeysInRanges:
    """The keys of a store that lie in one of some sorted, disjoint ranges."""

    def __init__(
        self, store: IterableStore, ranges: tuple[KeyRange, ...], on_skip: Callable[[bytes], None]
    ) -> None:
        self._store = store
        self._on_skip = on_skip
        self._ranges = [(KEY_PREFIX + first, end and KEY_PREFIX + end) for first, end in ranges]

    def iterate(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield the keys with ``prefix`` from ``start`` on, in order, with their records."""
        for first, end in self._ranges:
            if end is not None and end <= start:
                continue
            for item in self._store.iterate(prefix, max(start, first)):
                if end is not None and item[0] >= end:
                    break
                yield item
            self._on_skip(first)


class KeysContaining:
    """The keys of a store that contain a text, ignoring the case of ASCII letters.

    An iteration ends early once it has passed over too many other keys. ``stopped_at`` is then the
    last of them.
    """

    def __init__(self, store: IterableStore, text: bytes, on_skip: Callable[[bytes], None]) -> None:
        self.stopped_at: bytes | None = None
        self._store = store
        self._text = text.lower()
        self._on_skip = on_skip

    def iterate(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield the keys with ``prefix`` from ``start`` on, in order, with their records."""
        text, on_skip, offset = self._text, self._on_skip, len(KEY_PREFIX)
        keys_left, bytes_left = SEARCH_KEYS, SEARCH_BYTES
        for stored_key, record in self._store.iterate(prefix, start):
            if stored_key.lower().find(text, offset) >= 0:
                yield stored_key, record
                continue
            keys_left -= 1
            bytes_left -= len(stored_key) + len(record)
            if not keys_left or bytes_left <= 0:
                self.stopped_at = stored_key[offset:]
                return
            on_skip(record)
