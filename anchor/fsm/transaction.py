"""Transaction types, with etcd's semantics, and their validation.

Transactions that are invalid regardless of the stored data are rejected here before they are
proposed, so that all members reject the same ones.
"""

from __future__ import annotations

import struct
from enum import IntEnum
from functools import lru_cache
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from anchor.fsm.write_options import Dedup, Lifetime

MAX_OPERATIONS = 128
"""The limit per list. A nested transaction gets what its parent's longest list leaves over."""

MAX_TOTAL_OPERATIONS = 8000
"""The limit on all operations, including nested ones, so that their cached counts fit in 64 KiB."""

MAX_NESTING = 48
"""Protobuf decodes 100 levels of messages. A batch takes four, and each nested transaction two."""

MAX_SCANNED_KEYS = 10_000
"""The most keys that one transaction may scan or delete through ranges."""

FROM_KEY = b"\0"
"""The ``range_end`` that selects all keys from the start key on, as in etcd."""


class Relation(IntEnum):
    """A comparison operator. The numbers are etcd's."""

    EQUAL = 0
    GREATER = 1
    LESS = 2
    NOT_EQUAL = 3


class Target(IntEnum):
    """The attribute of a key to compare. The numbers are etcd's, except for MOD_INDEX.

    LEASE is the signed number of the session that the key is attached to, or 0.
    """

    VERSION = 0
    CREATE_REVISION = 1
    MOD_REVISION = 2
    VALUE = 3
    LEASE = 4
    MOD_INDEX = 5


class Comparison(NamedTuple):
    """A condition on every key in a range. All numbers of an absent key are 0."""

    key: bytes
    target: Target
    relation: Relation
    operand: int | bytes
    range_end: bytes = b""


class Put(NamedTuple):
    """Sets a key. A ``value`` of None keeps the current value.

    The key is permanent unless it has a ``lifetime``. With ``keeps_lifetime``, the key must exist
    and keeps its current TTL or session.
    """

    key: bytes
    value: bytes | None
    lifetime: Lifetime | None = None
    keeps_lifetime: bool = False


class DeleteRange(NamedTuple):
    """Deletes a key or the range up to ``range_end``; at most ``limit`` keys unless that is 0."""

    key: bytes
    range_end: bytes = b""
    limit: int = 0


class Range(NamedTuple):
    """Reads a key or the range up to ``range_end``. Revision 0 reads within the transaction."""

    key: bytes
    range_end: bytes = b""
    revision: int = 0


class Transaction(NamedTuple):
    """Atomically runs the ``success`` operations if all comparisons hold, else ``failure``."""

    comparisons: tuple[Comparison, ...] = ()
    success: tuple[Operation, ...] = ()
    failure: tuple[Operation, ...] = ()
    dedup: Dedup | None = None


Operation = Put | DeleteRange | Range | Transaction
type _Path = tuple[int | str, ...]


class InvalidTransactionError(Exception):
    """A transaction is invalid. ``path`` locates the error, as field names and list indexes."""

    def __init__(self, path: _Path, reason: str) -> None:
        super().__init__(reason)
        self.path = path
        self.reason = reason


def check_transaction(transaction: Transaction) -> None:
    """Raise InvalidTransactionError if it is too large or writes a key twice."""
    comparisons, success, failure, _ = transaction
    has_simple_branches = _is_simple(success) and (not failure or _is_simple(failure))
    if has_simple_branches and len(comparisons) <= MAX_OPERATIONS:
        return
    _check_sizes(transaction, MAX_OPERATIONS, ())
    if _count_operations(transaction) > MAX_TOTAL_OPERATIONS:
        raise InvalidTransactionError((), f"more than {MAX_TOTAL_OPERATIONS} operations in all")
    for name in ("success", "failure"):
        _writes_of(getattr(transaction, name), (name,))


def _is_simple(operations: tuple[Operation, ...]) -> bool:
    """Return whether a list is short and flat, and each write is for a single key of its own."""
    keys = set()
    for each in operations:
        if type(each) is Put or (type(each) is DeleteRange and not each.range_end):
            if each.key in keys:
                return False
            keys.add(each.key)
        elif type(each) is not Range:
            return False
    return len(operations) <= MAX_OPERATIONS


def _check_sizes(transaction: Transaction, limit: int, path: _Path, depth: int = 0) -> None:
    if depth > MAX_NESTING:
        raise InvalidTransactionError((), f"more than {MAX_NESTING} levels of nested transactions")
    lists = transaction.comparisons, transaction.success, transaction.failure
    for name, each in zip(("comparisons", "success", "failure"), lists, strict=True):
        if len(each) > limit:
            raise InvalidTransactionError((*path, name), f"more than {limit} of them")
    left = limit - max(map(len, lists))
    for name in ("success", "failure"):
        for number, operation in enumerate(getattr(transaction, name)):
            if isinstance(operation, Transaction):
                _check_sizes(operation, left, (*path, name, number), depth + 1)


def _count_operations(transaction: Transaction) -> int:
    operations = *transaction.success, *transaction.failure
    nested = [each for each in operations if isinstance(each, Transaction)]
    return len(operations) + sum(map(_count_operations, nested))


type KeyRange = tuple[bytes, bytes | None]
"""A half-open key range (start, end). An end of None is unbounded."""


def key_range_of(key: bytes, range_end: bytes) -> KeyRange:
    """Convert an etcd-style key and ``range_end`` to a half-open range."""
    if not range_end:
        return key, key + b"\0"
    return key, None if range_end == FROM_KEY else range_end


def common_prefix(first: bytes, second: bytes) -> bytes:
    """Return the common prefix of two keys, which every key between them has too.

    It avoids a loop over the bytes, because the bounds of a range may fill a whole request.
    """
    length = min(len(first), len(second))
    difference = int.from_bytes(first[:length]) ^ int.from_bytes(second[:length])
    return first[: length - (difference.bit_length() + 7) // 8]


def prefix_end(prefix: bytes) -> bytes:
    """Return the ``range_end`` that selects all keys with ``prefix``."""
    kept = prefix.rstrip(b"\xff")
    return kept[:-1] + bytes((kept[-1] + 1,)) if kept else FROM_KEY


def _writes_of(operations: tuple[Operation, ...], path: _Path) -> tuple[set[bytes], list[KeyRange]]:
    """Return the keys put and the ranges deleted. Raises if a put overlaps another write."""
    stored: set[bytes] = set()
    deleted: list[KeyRange] = []
    for number, operation in enumerate(operations):
        operation_path = (*path, number)
        also_stored, also_deleted = _writes_of_one(operation, operation_path)
        if (
            stored & also_stored
            or _any_within(also_stored, deleted)
            or _any_within(stored, also_deleted)
        ):
            raise InvalidTransactionError(operation_path, "another operation writes the same key")
        stored |= also_stored
        deleted += also_deleted
    return stored, deleted


def _writes_of_one(operation: Operation, path: _Path) -> tuple[set[bytes], list[KeyRange]]:
    if isinstance(operation, Put):
        return {operation.key}, []
    if isinstance(operation, DeleteRange):
        return set(), [key_range_of(operation.key, operation.range_end)]
    if isinstance(operation, Range):
        return set(), []
    stored, deleted = _writes_of(operation.success, (*path, "success"))
    more_stored, more_deleted = _writes_of(operation.failure, (*path, "failure"))
    return stored | more_stored, deleted + more_deleted  # only one branch runs


def _any_within(keys: set[bytes], ranges: list[KeyRange]) -> bool:
    return any(start <= key and (end is None or key < end) for start, end in ranges for key in keys)


def written_keys(transaction: Transaction) -> frozenset[bytes] | None:
    """Return the keys that a transaction may write, or None if it deletes a range."""
    keys: set[bytes] = set()
    for operation in transaction.success + transaction.failure:
        if type(operation) is Put:
            keys.add(operation.key)
        elif type(operation) is DeleteRange:
            if operation.range_end:
                return None
            keys.add(operation.key)
        elif type(operation) is Transaction:
            inner = written_keys(operation)
            if inner is None:
                return None
            keys |= inner
    return frozenset(keys)


def accessed_ranges(transaction: Transaction) -> tuple[list[KeyRange], list[KeyRange]]:
    """Return the ranges that a transaction may read and may write, over both branches.

    A put that keeps the key's value or lifetime also counts as a read, because the key must exist.
    """
    reads = [key_range_of(each.key, each.range_end) for each in transaction.comparisons]
    writes: list[KeyRange] = []
    for operation in (*transaction.success, *transaction.failure):
        if isinstance(operation, Transaction):
            more_reads, more_writes = accessed_ranges(operation)
            reads += more_reads
            writes += more_writes
        elif isinstance(operation, Put):
            writes.append(key_range_of(operation.key, b""))
            if operation.value is None or operation.keeps_lifetime:
                reads.append(writes[-1])
        else:
            ranges = reads if isinstance(operation, Range) else writes
            ranges.append(key_range_of(operation.key, operation.range_end))
    return reads, writes


def is_read_only(transaction: Transaction) -> bool:
    """Return whether no branch of a transaction contains a put or a delete."""
    return not contains(transaction, Put, DeleteRange)


def contains(transaction: Transaction, *kinds: type) -> bool:
    """Return whether any branch of a transaction has an operation of these kinds."""
    return any(
        isinstance(each, kinds) or (isinstance(each, Transaction) and contains(each, *kinds))
        for each in (*transaction.success, *transaction.failure)
    )


def encode_counts(counts: list[int]) -> bytes:
    """Encode the per-operation results of a transaction."""
    if len(counts) == 1:
        return counts[0].to_bytes(8, "big")
    return _counts_format(len(counts)).pack(*counts)


def decode_counts(encoded: bytes) -> tuple[int, ...]:
    """Decode the per-operation results: a put's new version, a delete's count, 0 for a range.

    A nested transaction has 1 if its comparisons held and otherwise 0, followed by the results of
    its operations.
    """
    return _counts_format(len(encoded) // 8).unpack(encoded)


@lru_cache(maxsize=MAX_OPERATIONS)
def _counts_format(count: int) -> struct.Struct:
    return struct.Struct(f">{count}Q")
