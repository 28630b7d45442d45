"""Groups the records of a range into batches, so that later stages do no work for each key."""

from __future__ import annotations

from itertools import chain
from typing import TYPE_CHECKING, TypeAlias

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from anchor.fsm.store import Items

Batch: TypeAlias = list[tuple[bytes, bytes]]
"""Keys with their stored records. A batch is never empty."""

BATCH_BYTES = 64 << 10
"""A batch ends when it reaches this size. Reading and encoding it takes 0.1 to 0.3 ms."""

_RECORD_COST_BYTES = 448  # the CPU time of a record and its key, expressed in bytes


class Scan:
    """Records that are read while they are consumed: once, either one by one or as ``batches``."""

    __slots__ = ("_records", "batches")

    def __init__(self, batches: Iterator[Batch]) -> None:
        self.batches = batches
        self._records = chain.from_iterable(batches)

    def __iter__(self) -> Iterator[tuple[bytes, bytes]]:
        return self._records


class Batched(list[tuple[bytes, bytes]]):
    """A list of records that keeps the ``batches`` in which it was read. It must not be changed."""

    __slots__ = ("batches", "record_bytes")

    def __init__(self, records: Batch, batches: list[Batch], record_bytes: int) -> None:
        super().__init__(records)
        self.batches = batches
        self.record_bytes = record_bytes


def record_bytes(batch: Batch) -> int:
    """Return the size of the records, without their keys."""
    return sum([len(record) for _, record in batch])


def stored_batches(items: Items, end: bytes | None, limit: int = 0) -> Iterator[Batch]:
    """Group the items before the stored key ``end``, and remove ``KEY_PREFIX`` from their keys.

    At most ``limit`` items are read, unless that is 0.
    """
    batch: Batch = []
    size_bytes, end = 0, end or b"\xff"
    for stored_key, record in items:
        if stored_key >= end:
            break
        batch.append((stored_key[1:], record))
        size_bytes += len(stored_key) + len(record) + _RECORD_COST_BYTES
        limit -= 1
        if not limit:
            break
        if size_bytes >= BATCH_BYTES:
            yield batch
            batch, size_bytes = [], 0
    if batch:
        yield batch


def batches_of(records: Iterable[tuple[bytes, bytes]]) -> Iterator[Batch]:
    """Return any records in batches. Those of a ``Scan`` or ``Batched`` are grouped already."""
    return iter(records.batches) if isinstance(records, Scan | Batched) else _group(records)


def _group(records: Iterable[tuple[bytes, bytes]]) -> Iterator[Batch]:
    batch: Batch = []
    size_bytes = 0
    for each in records:
        batch.append(each)
        size_bytes += len(each[0]) + len(each[1]) + _RECORD_COST_BYTES
        if size_bytes >= BATCH_BYTES:
            yield batch
            batch, size_bytes = [], 0
    if batch:
        yield batch
