"""The counts of the last minute by key, prefix and client, in fixed memory.

Time is divided into slots. The current slot's tables hold up to ``MAX_OPEN_ROWS`` rows. A table
that is full, or whose slot has ended, keeps only its ``KEPT_ROWS`` busiest rows by requests and
as many by bytes. Counts can therefore be too low, but only by what a row had while it was not
among the busiest. A long key is stored as its start and a hash.
"""

from __future__ import annotations

import time
from collections import deque
from hashlib import blake2b
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.node.recorders.load_meter import Sample


WINDOW_SECONDS = 60
SLOT_SECONDS = 5
MAX_OPEN_ROWS = 2048
KEPT_ROWS = 128
SHOWN_KEY_BYTES = 256
MAX_PREFIX_DEPTH = 4
SEPARATOR = b"/"
_HASH_BYTES = 8

type Counts = list[float]
"""Reads, writes, bytes read, bytes written, and the variances of the requests and of the bytes."""

type Table = dict[Any, Counts]
"""Counts by ``(key, is_prefix)``, by prefix or by client."""


def no_counts() -> Counts:
    """Return the counts of a new row."""
    return [0.0] * 6


def requests_of(counts: Counts) -> float:
    """Return the reads plus the writes."""
    return counts[0] + counts[1]


def bytes_of(counts: Counts) -> float:
    """Return the bytes read plus the bytes written."""
    return counts[2] + counts[3]


def busiest(table: Table) -> Table:
    """Return the ``KEPT_ROWS`` busiest rows by requests, and as many by bytes."""
    if len(table) <= 2 * KEPT_ROWS:
        return table
    rows = list(table.items())
    kept: Table = {}
    for first in (0, 2):
        rows.sort(key=lambda row: -row[1][first] - row[1][first + 1])
        kept.update(rows[:KEPT_ROWS])
    return kept


def shortened(key: bytes) -> bytes:
    """Return a key, or the start of a long one followed by a hash that tells it from others."""
    if len(key) <= SHOWN_KEY_BYTES:
        return key
    return key[:SHOWN_KEY_BYTES] + blake2b(key, digest_size=_HASH_BYTES).digest()


def prefixes_of(key: bytes) -> Iterator[bytes]:
    """Yield the prefixes that end with the separator, shortest first. A leading one is skipped."""
    end = 1
    for _ in range(MAX_PREFIX_DEPTH):
        end = key.find(SEPARATOR, end, SHOWN_KEY_BYTES) + 1
        if not end:
            return
        yield key[:end]


class Slot:
    """The counts of ``SLOT_SECONDS``. ``number`` is its start divided by that length."""

    __slots__ = ("is_exact", "number", "tables", "total")

    def __init__(self, number: int) -> None:
        self.number = number
        self.is_exact = True
        self.total = no_counts()
        self.tables: list[Table] = [{}, {}, {}]  # keys, prefixes and clients

    def row(self, table: int, name: object) -> Counts:
        """Return a row, which is added if necessary."""
        counts = self.tables[table].get(name)
        if counts is None:
            if len(self.tables[table]) >= MAX_OPEN_ROWS:
                self.shrink(table)
            counts = self.tables[table][name] = no_counts()
        return counts

    def shrink(self, table: int) -> None:
        """Keep only the busiest rows of a table."""
        kept = busiest(self.tables[table])
        self.is_exact &= len(kept) == len(self.tables[table])
        self.tables[table] = kept


KEYS, PREFIXES, CLIENTS = range(3)


def _aligned_clock() -> Callable[[], float]:
    """Return a monotonic clock that starts at the wall clock, so that members' slots coincide."""
    offset = time.time() - time.monotonic()
    return lambda: time.monotonic() + offset


class LoadWindow:
    """Sums the samples of a node."""

    def __init__(self, clock: Callable[[], float] | None = None) -> None:
        self._clock = clock or _aligned_clock()
        self._started_at = self._clock()
        first = Slot(int(self._started_at // SLOT_SECONDS))
        self._slots = deque([first], maxlen=WINDOW_SECONDS // SLOT_SECONDS + 1)

    def add(self, sample: Sample) -> None:
        """Count a sample for its client, its key and the key's prefixes."""
        client, key, is_prefix, is_write, size_bytes, weight, is_exact = sample
        slot = self._current_slot()
        slot.is_exact &= is_exact
        rows = [slot.total, slot.row(CLIENTS, client)]
        if key is not None:
            rows.append(slot.row(KEYS, (shortened(key), is_prefix)))
            rows += [slot.row(PREFIXES, prefix) for prefix in prefixes_of(key)]
        variance = weight * (weight - 1)  # of the Horvitz-Thompson estimator
        weighted_bytes, bytes_variance = weight * size_bytes, variance * size_bytes * size_bytes
        for counts in rows:
            counts[is_write] += weight
            counts[2 + is_write] += weighted_bytes
            counts[4] += variance
            counts[5] += bytes_variance

    def _current_slot(self) -> Slot:
        slot, number = self._slots[-1], int(self._clock() // SLOT_SECONDS)
        if number != slot.number:
            for table in (KEYS, PREFIXES, CLIENTS):
                slot.shrink(table)
            slot = Slot(number)
            self._slots.append(slot)
        return slot

    def recent(self, seconds: float) -> tuple[list[Slot], float]:
        """Return the slots that overlap the last seconds, and the time that they cover."""
        now = self._clock()
        first = int((now - seconds) // SLOT_SECONDS)
        slots = [slot for slot in self._slots if slot.number >= first]
        return slots, now - max(first * SLOT_SECONDS, self._started_at)
