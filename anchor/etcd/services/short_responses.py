"""Encodes the response to a range or a transaction in one step, if it has only a few records.

Whatever its options, such a response needs no greenlet, snapshot or budget, and no protobuf
objects. Each public method returns the fields that follow the header. It returns None if the
response is long, or if reading it could block or fail. ``range.py`` and ``txn_response.py`` then
build it instead, and the tests compare the two.
"""

from __future__ import annotations

from functools import lru_cache
from time import monotonic
from typing import TYPE_CHECKING

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.responses.key_values import encode_key_values, with_tag, without_values
from anchor.etcd.responses.sorting import rank_function
from anchor.etcd.services.range import is_keys_only, revision_filter
from anchor.etcd.services.range_caches import MIN_CACHED_KEYS
from anchor.fsm import DeleteRange, Put, Range, Result, decode_counts, key_range_of
from anchor.fsm.apply.txn import matches
from anchor.fsm.encoding.fast_path import varint
from anchor.fsm.transaction import MAX_OPERATIONS, accessed_ranges, encode_counts
from anchor.node.reads.context import INLINE_BYTES
from anchor.security.permissions import contains_key

if TYPE_CHECKING:
    from anchor.etcd.responses.key_values import Record
    from anchor.fsm import KeyRange, Transaction
    from anchor.node.store import Store

MAX_KEYS = MIN_CACHED_KEYS - 1
"""The most keys that are read for one range. The range cache holds longer ones."""

MAX_SECONDS = 0.002
"""No read starts after this time. One that steps over many deleted keys takes milliseconds."""

LONG_RANGE_SECONDS, _MAX_LONG_RANGES = 10.0, 10_000

_SUCCEEDED = pb.TxnResponse(succeeded=True).SerializeToString()
_MORE = pb.RangeResponse(more=True).SerializeToString()
_COUNT_TAG, _DELETED_TAG, _PREVIOUS_KVS_TAG = b"\x20", b"\x10", b"\x1a"
_RANGE_TAG = pb.ResponseOp.RESPONSE_RANGE_FIELD_NUMBER << 3 | 2
_PUT_TAG = pb.ResponseOp.RESPONSE_PUT_FIELD_NUMBER << 3 | 2
_DELETE_TAG = pb.ResponseOp.RESPONSE_DELETE_RANGE_FIELD_NUMBER << 3 | 2


class LongRanges:
    """The ranges that were too long recently, so that a node does not read their start twice.

    A range is known by its end, which its pages share. An error only costs time.
    """

    def __init__(self) -> None:
        self._expiries: dict[int, float] = {}

    def __contains__(self, key_range: KeyRange) -> bool:
        expiry = self._expiries.get(hash(key_range[1]))
        return expiry is not None and expiry > monotonic()

    def add(self, key_range: KeyRange) -> None:
        """Record a range for ``LONG_RANGE_SECONDS``."""
        if len(self._expiries) >= _MAX_LONG_RANGES:
            self._expiries.clear()
        self._expiries[hash(key_range[1])] = monotonic() + LONG_RANGE_SECONDS


class ShortResponse:
    """One response at a recent revision, for the current caller. Nothing here blocks."""

    __slots__ = ("_free_bytes", "_long_ranges", "_revision", "_store", "started_at")

    def __init__(self, store: Store, revision: int, long_ranges: LongRanges) -> None:
        self.started_at = monotonic()
        self._long_ranges = long_ranges
        self._store = store
        self._revision = revision
        self._free_bytes = INLINE_BYTES

    def range(self, request: pb.RangeRequest) -> bytes | None:
        """Encode the response to a valid request that names no revision."""
        key_range = key_range_of(request.key, request.range_end)
        records = self._read(key_range, self._revision, request)
        return None if records is None else _encode_range(request, records)

    def read_only_txn(self, request: pb.TxnRequest, transaction: Transaction) -> bytes | None:
        """Evaluate a transaction without writes, and encode its response."""
        key_ranges, _ = accessed_ranges(transaction)
        if not (key_ranges and all(map(self._store.reads.may_read_range, key_ranges))):
            return None
        holds = True
        for comparison in transaction.comparisons:
            records = self._read(key_range_of(comparison.key, comparison.range_end), self._revision)
            if records is None:
                return None
            compared: list[bytes | None] = [record for _, record in records]
            holds &= all(matches(record, comparison) for record in compared or [None])
        counts = encode_counts([0] * len(transaction.success if holds else transaction.failure))
        return self.txn(request, transaction, Result(holds, 0, 0, 0, counts=counts))

    def txn(self, request: pb.TxnRequest, transaction: Transaction, result: Result) -> bytes | None:
        """Encode the response to an applied transaction, unless it ran a nested one."""
        if result.existed:
            parts, requests, operations = [_SUCCEEDED], request.success, transaction.success
        else:
            parts, requests, operations = [], request.failure, transaction.failure
        counts = decode_counts(result.counts)  # A put's count is its version, so it is never 0.
        header = _encode_revision(self._revision)
        changes = 0  # by the operations so far
        for position, operation in enumerate(operations):
            fields: bytes | None
            if type(operation) is Put:
                tag, fields = _PUT_TAG, b""
                if requests[position].request_put.prev_kv:
                    fields = self._previous(changes, 1)
                changes += 1
            elif type(operation) is DeleteRange:
                deletion, count = requests[position].request_delete_range, counts[position]
                tag, fields = _DELETE_TAG, self._deletion(deletion, count, changes)
                changes += count
            elif type(operation) is Range and not operation.revision:
                read = requests[position].request_range
                is_last = not any(counts[position:])
                tag, fields = _RANGE_TAG, self.range(read) if is_last else self._undo(read, changes)
            else:
                return None
            if fields is None:
                return None
            if changes or not any(counts):
                parts.append(_encode_operation(tag, header + fields))
            else:
                parts.append(_encode_operation(tag, _encode_revision(self._revision - 1) + fields))
        return b"".join(parts)

    def _deletion(self, request: pb.DeleteRangeRequest, count: int, first: int) -> bytes | None:
        """Encode the response to the deletion of ``count`` keys, from this change on."""
        if not count:
            return b""
        if not request.prev_kv:
            return _DELETED_TAG + varint(count)
        previous = self._previous(first, count) if count <= MAX_KEYS else None
        if previous is None:
            return None
        return _DELETED_TAG + varint(count) + with_tag(_PREVIOUS_KVS_TAG, previous)

    def _read(
        self, key_range: KeyRange, revision: int, request: pb.RangeRequest | None = None
    ) -> list[Record] | None:
        if key_range in self._long_ranges or monotonic() - self.started_at > MAX_SECONDS:
            return None
        keys_only = request is not None and is_keys_only(request)
        records = self._store.reads.read_few(
            key_range, revision, MAX_KEYS, self._free_bytes, keys_only=keys_only
        )
        if records is not None and self._fits(records):
            return records
        self._long_ranges.add(key_range)
        return None

    def _fits(self, records: list[Record]) -> bool:
        free_bytes = self._free_bytes
        for key, record in records:
            free_bytes -= len(key) + len(record)
        self._free_bytes = free_bytes
        return free_bytes >= 0

    def _replaced(self) -> list[tuple[bytes, bytes | None]] | None:
        """Return the keys that the revision changed, with their previous records, if few."""
        is_late = monotonic() - self.started_at > MAX_SECONDS
        if is_late or not self._store.state.can_read(self._revision - 1):
            return None
        replaced = self._store.reads.replaced_at(self._revision)
        return replaced if len(replaced) <= MAX_OPERATIONS else None

    def _previous(self, first: int, count: int) -> bytes | None:
        if (replaced := self._replaced()) is None:
            return None
        records = [(key, before) for key, before in replaced[first : first + count] if before]
        return encode_key_values(records) if self._fits(records) else None

    def _undo(self, request: pb.RangeRequest, changes: int) -> bytes | None:
        """Encode a range as it was after the first ``changes`` changes of the revision."""
        key_range = key_range_of(request.key, request.range_end)
        records = self._read(key_range, self._revision - (not changes), request)
        if records is not None and changes:
            if (replaced := self._replaced()) is None:
                return None
            undone = [each for each in replaced[changes:] if contains_key((key_range,), each[0])]
            merged = dict([*records, *reversed(undone)])
            records = sorted((key, record) for key, record in merged.items() if record)
            if not self._fits(records):
                return None
        return None if records is None else _encode_range(request, records)


def _encode_range(request: pb.RangeRequest, records: list[Record]) -> bytes:
    """Filter, sort and limit all records of a range."""
    if not records:
        return b""
    tail = _COUNT_TAG + varint(len(records))
    if request.count_only:
        return tail
    if (passes := revision_filter(request)) is not None:
        records = list(filter(passes, records))
    if len(records) > 1:
        if (rank := rank_function(request)) is not None:
            records = sorted(records, key=lambda record: rank(*record))
        if 0 < request.limit < len(records):
            records, tail = records[: request.limit], _MORE + tail
    return encode_key_values(without_values(records) if request.keys_only else records) + tail


def encode_updated(revision: int) -> bytes:
    """Encode the response to an update that has succeeded."""
    return _SUCCEEDED + _encode_operation(_PUT_TAG, _encode_revision(revision))


def _encode_revision(revision: int) -> bytes:
    """Encode the header of an operation's response."""
    number = varint(revision)
    return b"\x0a%c\x18%b" % (len(number) + 1, number)


def _encode_operation(tag: int, response: bytes) -> bytes:
    """Encode an element of ``TxnResponse.responses``."""
    return _operation_prefix(tag, len(response)) + response


@lru_cache(maxsize=4096)
def _operation_prefix(tag: int, response_bytes: int) -> bytes:
    size = varint(response_bytes)
    return b"\x1a%b%c%b" % (varint(1 + len(size) + response_bytes), tag, size)
