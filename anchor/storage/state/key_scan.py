"""Reads the keys of a state without fetching their values."""

from __future__ import annotations

from time import perf_counter
from typing import TYPE_CHECKING

from anchor.storage import rocks

if TYPE_CHECKING:
    from anchor.storage.state.database import RocksState

MAX_SCAN_SECONDS = 0.001
"""RocksDB loads the blocks around the keys, so the time per key depends on their records."""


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
