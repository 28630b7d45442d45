"""Estimates the compressed size of a state's current records, from a sample of them.

Theory of operation
===================

RocksDB's sizes cannot tell the data from the history, because both share tables and blob files and
may compress very differently. This estimate reads only current records, so it does not depend on
the history, on dead values, or on when RocksDB flushes and compacts.

A record of at least one *unit* is always in the sample, and stands for itself. A smaller one is in
it with a probability in proportion to its size, and stands for one unit. The hash of its key
decides, so a write updates the sample without reading the record that it replaces. The unit follows
the size of the data, so that the sample has at most ``MAX_RECORDS``. The standard error is one over
the square root of the number of sampled records: 1 to 2%.

Each sampled record is *measured* some time after it was written, by RocksDB's own compression. A
small one is compressed together with its neighbors, as in a table. Nothing is stored, so a scan of
the keys finds the sample of a state that has just been opened.
"""

from __future__ import annotations

from time import perf_counter
from typing import TYPE_CHECKING

from rocksdict import DBCompressionType, Env, Options, SstFileWriter
from xxhash import xxh3_64_intdigest

from anchor.fsm.bodies import MIN_SEPARATED_BYTES
from anchor.fsm.encoding.records import IDEMPOTENCY_PREFIX
from anchor.storage import rocks
from anchor.storage.state.separation import is_stub

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from anchor.storage.state.database import RocksState

MAX_RECORDS = 1 << 14
_MAX_FIRST_UNIT_BYTES = 16 << 10
_FIRST_KEY = IDEMPOTENCY_PREFIX  # Bodies, access records and the history sort before it.
_BLOCK_BYTES = 4 << 10
_ERROR_MARGIN = 0.03  # is deducted, so that the sampling error does not reject data that fits


class SizeSample:
    """The sample of one state. Call ``advance`` until ``is_current``, on the thread that writes."""

    def __init__(self, state: RocksState, expected_bytes: int) -> None:
        """The estimate has its full precision for data of ``expected_bytes`` or more."""
        self.state = state
        self.size_bytes = 0  # It omits new records until they are measured.
        self._min_unit_bytes = max(1, min(2 * expected_bytes // MAX_RECORDS, _MAX_FIRST_UNIT_BYTES))
        self._unit_bytes = self._min_unit_bytes
        # By key: the record's size, and the compressed bytes that it stands for.
        self._records: dict[bytes, tuple[int, int]] = {}
        self._unmeasured: dict[bytes, int] = {}  # the most that measuring each one can add
        self._scan_from: bytes | None = _FIRST_KEY
        self._compressor = Compressor()
        state.on_write = self._update

    @property
    def is_current(self) -> bool:
        """Whether ``size_bytes`` includes all writes."""
        return self._scan_from is None and not self._unmeasured

    def unmeasured_bytes(self) -> int:
        """Return the most that the records which are not measured yet can add to the size."""
        return sum(self._unmeasured.values())

    def advance(self, seconds: float) -> None:
        """Measure and scan for up to about this long. Raises StorageError."""
        deadline = perf_counter() + seconds
        if self._unit_bytes > self._min_unit_bytes and len(self._records) < MAX_RECORDS // 8:
            self._refine()
        if self._scan_from is not None:
            self._scan_from = self._scan(self._scan_from, deadline - seconds / 2)
        while self._unmeasured:
            self._measure(self._unmeasured.popitem()[0])
            if perf_counter() >= deadline:
                return

    def _update(self, changes: Mapping[bytes, bytes | None]) -> None:
        for key, record in changes.items():
            if key >= _FIRST_KEY:
                self._offer(key, 0 if record is None else len(key) + len(record))

    def _offer(self, key: bytes, size_bytes: int) -> None:
        """Add or remove a record that has changed. It keeps its weight until it is measured."""
        if self._is_sampled(key, size_bytes):
            _, weight = self._records.get(key, (0, 0))
            self._records[key] = size_bytes, weight
            self._unmeasured[key] = self._max_growth(key)
            if len(self._records) > MAX_RECORDS:
                self._set_unit(2 * self._unit_bytes)
        elif key in self._records:
            self.size_bytes -= self._records.pop(key)[1]
            self._unmeasured.pop(key, None)

    def _max_growth(self, key: bytes) -> int:
        size_bytes, weight = self._records[key]
        return max(size_bytes, self._unit_bytes, weight) - weight

    def _is_sampled(self, key: bytes, size_bytes: int) -> bool:
        # With a unit of twice the size, the sample is a subset of this one.
        return xxh3_64_intdigest(key) % self._unit_bytes < size_bytes

    def _refine(self) -> None:
        """Sample more of the records that remain after most were deleted."""
        if self._scan_from is None:
            self._set_unit(self._unit_bytes // 2)
            self._scan_from = _FIRST_KEY

    def _set_unit(self, unit_bytes: int) -> None:
        previous_bytes, self._unit_bytes = self._unit_bytes, unit_bytes
        self._records = {
            key: (size, round(weight * _scaled(size, unit_bytes) / _scaled(size, previous_bytes)))
            for key, (size, weight) in self._records.items()
            if self._is_sampled(key, size)
        }
        self._unmeasured = {
            key: self._max_growth(key) for key in self._unmeasured if key in self._records
        }
        self.size_bytes = sum(weight for _, weight in self._records.values())

    def _scan(self, start: bytes, deadline: float) -> bytes | None:
        """Offer the records from ``start`` on, and return where to continue, or None at the end."""
        for key, stored in self._stored_records(b"", start):
            if key != start and perf_counter() >= deadline:
                return key
            if key not in self._records:
                record = self.state.peek(key) if is_stub(key, stored) else stored
                self._offer(key, len(key) + len(record or b""))
        return None

    def _measure(self, key: bytes) -> None:
        size_bytes, previous_weight = self._records[key]
        if size_bytes >= MIN_SEPARATED_BYTES:
            content = key + (self.state.get(key) or b"")
        else:
            content = self._block_at(key)
        ratio = self._compressor.ratio(content)
        weight = round(ratio * _scaled(size_bytes, self._unit_bytes))
        self._records[key] = size_bytes, weight
        self.size_bytes += weight - previous_weight

    def _block_at(self, start: bytes) -> bytes:
        """Return the records that a table's block would hold if it started at this key."""
        block = bytearray()
        for key, stored in self._stored_records(start[:1], start):
            block += key + stored[:_BLOCK_BYTES]
            if len(block) >= _BLOCK_BYTES:
                break
        return bytes(block)

    def _stored_records(self, prefix: bytes, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        iterator = self.state.family().iter(rocks.scan_options())
        return rocks.iterate(iterator, self.state.path, prefix, start)


def _scaled(size_bytes: int, unit_bytes: int) -> float:
    """Return the uncompressed bytes that a sampled record stands for."""
    return max(size_bytes, unit_bytes * (1 - _ERROR_MARGIN))


class Compressor:
    """Compresses by writing a table to memory, because the binding does not expose its LZ4."""

    def __init__(self) -> None:
        self._options = Options(raw_mode=True)
        self._options.set_env(Env.mem_env())
        self._options.set_compression_type(DBCompressionType.lz4())
        self._empty_bytes = self._table_bytes(b"")

    def ratio(self, content: bytes) -> float:
        """Return the compressed size as a fraction of the size. Takes 40 µs for a block."""
        compressed_bytes = max(1, self._table_bytes(content) - self._empty_bytes)
        return compressed_bytes / max(compressed_bytes, len(content))

    def _table_bytes(self, content: bytes) -> int:
        writer = SstFileWriter(self._options)
        writer.open("sample")
        writer[b""] = content
        writer.finish()
        return writer.file_size()
