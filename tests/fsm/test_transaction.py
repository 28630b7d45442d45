"""Validation of transactions, which does not depend on the stored data."""

from __future__ import annotations

from typing import get_args

import pytest

from anchor.fsm import (
    FROM_KEY,
    MAX_OPERATIONS,
    Comparison,
    DeleteRange,
    IdempotencyKey,
    InvalidTransactionError,
    Operation,
    Put,
    Range,
    Relation,
    Result,
    StateMachine,
    Target,
    Transaction,
    accessed_ranges,
    check_transaction,
    decode_counts,
    prefix_end,
)
from anchor.fsm.transaction import is_read_only
from tests.support.fsm.entries import entry_of
from tests.support.fsm.stores import DictStore

A, B = Put(b"a", b"1"), Put(b"b", None)


def nested(*operations: Operation) -> Transaction:
    """Return a transaction with these operations in both branches."""
    return Transaction((), operations, operations)


@pytest.mark.parametrize(
    ("operations", "path"),
    [
        ((A, B, A), (2,)),
        ((DeleteRange(b"a"), A), (1,)),
        ((A, DeleteRange(b"", FROM_KEY)), (1,)),
        ((A, B, DeleteRange(b"b", b"c")), (2,)),
        ((A, nested(B, A)), (1,)),
        ((nested(B, A, B),), (0, "success", 2)),
    ],
)
def test_no_key_is_written_twice(operations: tuple[Operation, ...], path: tuple[int, ...]) -> None:
    """A put must not overlap a delete either. The error's path locates the second operation."""
    for name, transaction in (
        ("success", Transaction((), operations)),
        ("failure", Transaction((), (), operations)),
    ):
        with pytest.raises(InvalidTransactionError, match="writes the same key") as caught:
            check_transaction(transaction)
        assert caught.value.path == (name, *path)


def test_harmless_overlaps_are_allowed() -> None:
    """These are two deletes, reads, the two branches, and a put at a range's end."""
    deletions = DeleteRange(b"a", b"c"), DeleteRange(b"b"), Range(b"a", b"z"), Put(b"c", b"")
    check_transaction(Transaction((), deletions, (A, B, Transaction((), (), (DeleteRange(b"c"),)))))
    check_transaction(nested(A, Transaction((), (B,), (B,))))


def test_the_number_of_operations_is_limited() -> None:
    """A nested transaction gets what its parent's longest list leaves over."""
    ranges = (Range(b"a"),) * MAX_OPERATIONS
    check_transaction(Transaction((), ranges))
    with pytest.raises(InvalidTransactionError) as caught:
        check_transaction(Transaction((), (), (*ranges, Range(b"b"))))
    assert caught.value.path == ("failure",)
    check_transaction(Transaction((), (nested(*ranges[:-1]),)))
    with pytest.raises(InvalidTransactionError) as caught:
        check_transaction(Transaction((), (nested(*ranges),)))
    assert caught.value.path == ("success", 0, "success")


def test_the_largest_transactions_result_can_be_cached() -> None:
    """Otherwise applying it would stop every member."""
    level: tuple[Operation, ...] = (Range(b"a"),) * 42
    for _ in range(2):
        level = (Transaction((), level),) * 42
    with pytest.raises(InvalidTransactionError, match="in all"):
        check_transaction(Transaction((), level))
    inner = Transaction((), (Range(b"a"),) * 62)
    whole = Transaction((), (inner,) * 64, (), IdempotencyKey(bytes(16), 1))
    check_transaction(whole)
    machine = StateMachine(DictStore())
    for index in (1, 2):
        (outcome,) = machine.apply([entry_of(index, whole, has_revisions=True)])
        assert outcome is not None
        (result,) = outcome.results
        assert isinstance(result, Result)
        assert len(decode_counts(result.counts)) == 64 * 63


def test_prefix_end_is_the_first_key_after_the_prefix() -> None:
    assert prefix_end(b"app/") == b"app0"
    assert prefix_end(b"a\xff\xff") == b"b"
    assert prefix_end(b"\xff") == prefix_end(b"") == FROM_KEY


TOUCHED: list[tuple[Operation, bool, bool]] = [
    (Put(b"k", b"v"), False, True),
    (Put(b"k", None), True, True),
    (Put(b"k", b"v", keeps_lifetime=True), True, True),
    (DeleteRange(b"k"), False, True),
    (Range(b"k"), True, False),
    (Transaction((), (Range(b"k"),)), True, False),
]


@pytest.mark.parametrize(("operation", "is_read", "is_written"), TOUCHED)
def test_the_ranges_that_each_operation_reads_and_writes(
    operation: Operation, *, is_read: bool, is_written: bool
) -> None:
    """A put that keeps the value or lifetime reveals whether the key exists."""
    key_range = (b"k", b"k\0")
    assert accessed_ranges(Transaction((), (operation,))) == (
        [key_range] * is_read,
        [key_range] * is_written,
    )


def test_every_operation_type_is_covered_above() -> None:
    """Otherwise a new operation could bypass authorization."""
    assert {type(operation) for operation, *_ in TOUCHED} == set(get_args(Operation))


def test_accessed_ranges_cover_comparisons_branches_and_nested_transactions() -> None:
    inner = Transaction((), (Range(b"r", b"s"),), (DeleteRange(b"d", FROM_KEY),))
    compared = Comparison(b"c", Target.VERSION, Relation.EQUAL, 0)
    transaction = Transaction((compared,), (A,), (inner,))
    reads, writes = accessed_ranges(transaction)
    assert reads == [(b"c", b"c\0"), (b"r", b"s")]
    assert writes == [(b"a", b"a\0"), (b"d", None)]


def test_a_transaction_is_read_only_unless_any_branch_writes() -> None:
    reads = Transaction((), (Range(b"a"),), (Transaction((), (Range(b"b"),)),))
    assert is_read_only(reads)
    assert is_read_only(Transaction())
    for write in (Put(b"a", b""), DeleteRange(b"a")):
        assert not is_read_only(reads._replace(failure=(Transaction((), (), (write,)),)))


def test_both_branches_may_write_one_key_but_a_nested_branch_not_twice() -> None:
    check_transaction(Transaction((), (A,), (A,)))
    with pytest.raises(InvalidTransactionError):
        check_transaction(Transaction((), (nested(A, A),), ()))


def test_nesting_is_limited() -> None:
    deepest = nested(A)
    for _ in range(48):
        deepest = Transaction(failure=(deepest,))
    check_transaction(deepest)
    with pytest.raises(InvalidTransactionError, match="more than 48 levels"):
        check_transaction(nested(deepest))
