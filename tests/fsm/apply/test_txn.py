"""The rules of transactions, one per test. The history model tests random ones."""

from __future__ import annotations

import pytest

from anchor.fsm import (
    FROM_KEY,
    AbortReason,
    Compact,
    Comparison,
    DeleteRange,
    Lifetime,
    MalformedPayloadError,
    Put,
    Range,
    Relation,
    Result,
    Status,
    Target,
    Transaction,
    Write,
)
from anchor.fsm.apply.txn import TransactionExecutor
from anchor.fsm.encoding.commands import decode_transaction, fill_transaction
from anchor.fsm.fsm_pb2 import Comparison as ComparisonMessage
from anchor.fsm.fsm_pb2 import Operation as OperationMessage
from anchor.fsm.fsm_pb2 import Transaction as TransactionMessage
from tests.support.fsm.mvcc import Member

EQUAL, GREATER, LESS, NOT_EQUAL = Relation


@pytest.fixture(name="member")
def three_keys() -> Member:
    """Return a member with three keys at revisions 2 to 5; ``a`` was written twice."""
    member = Member()
    member.execute(Write(b"a", b"old"), Write(b"b", b"1"), Write(b"c", b"2"), Write(b"a", b"0"))
    return member


@pytest.mark.parametrize(
    ("comparison", "holds"),
    [
        (Comparison(b"a", Target.VERSION, EQUAL, 2), True),
        (Comparison(b"a", Target.VERSION, GREATER, 2), False),
        (Comparison(b"a", Target.CREATE_REVISION, LESS, 3), True),
        (Comparison(b"a", Target.MOD_REVISION, NOT_EQUAL, 5), False),
        (Comparison(b"a", Target.MOD_INDEX, EQUAL, 1), True),
        (Comparison(b"a", Target.VALUE, EQUAL, b"0"), True),
        (Comparison(b"a", Target.VALUE, GREATER, b"0"), False),
        (Comparison(b"nobody", Target.VERSION, EQUAL, 0), True),
        (Comparison(b"nobody", Target.VALUE, NOT_EQUAL, b"x"), False),
        (Comparison(b"a", Target.VALUE, LESS, b"2", b"c"), True),
        (Comparison(b"a", Target.VALUE, LESS, b"2", FROM_KEY), False),
        (Comparison(b"x", Target.MOD_REVISION, EQUAL, 0, b"z"), True),
        (Comparison(b"x", Target.VALUE, NOT_EQUAL, b"x", b"z"), False),
    ],
)
def test_a_comparison_must_hold_for_every_key_in_its_range(
    member: Member, comparison: Comparison, *, holds: bool
) -> None:
    """All numbers of an absent key are 0, and no value comparison holds for it."""
    (result,) = member.execute(Transaction((comparison,), (Put(b"yes", b""),), (Put(b"no", b""),)))
    assert isinstance(result, Result)
    assert result.existed == holds
    assert (member.machine.get(b"yes") is not None, member.machine.get(b"no") is None) == (
        holds,
        holds,
    )


def test_a_transaction_sees_earlier_commands_of_the_same_entry(member: Member) -> None:
    is_new = Comparison(b"x", Target.VERSION, EQUAL, 0)
    takes = Transaction((is_new,), (Put(b"x", b"mine"),))
    first, second = member.execute(takes, takes)
    assert isinstance(first, Result)
    assert isinstance(second, Result)
    assert (first.existed, second.existed) == (True, False)


def test_a_put_that_keeps_the_value_creates_a_revision(member: Member) -> None:
    member.execute(Transaction((), (Put(b"a", None),)))
    found = member.machine.get(b"a")
    assert found is not None
    assert (found.value, found.version, found.mod_revision) == (b"0", 3, 6)


def test_a_range_at_a_compacted_revision_aborts_the_transaction(member: Member) -> None:
    member.put(b"d")
    member.execute(Compact(6))
    for revision, status in ((5, Status.ABORTED), (6, Status.DONE)):
        transaction = Transaction((), (Put(b"e", b"x"), Range(b"a", b"", revision)))
        (result,) = member.execute(transaction)
        assert isinstance(result, Result)
        assert result.status is status
        assert result.abort_reason is (AbortReason.COMPACTED if status is Status.ABORTED else None)


def test_the_version_of_a_key_is_no_abort_reason(member: Member) -> None:
    for version in AbortReason:
        (result,) = member.execute(Write(b"new", b"x"))
        assert isinstance(result, Result)
        assert (result.version, result.abort_reason) == (version, None)


@pytest.mark.costly
@pytest.mark.parametrize(
    "operation",
    [
        Put(b"a", b"new"),
        Put(b"absent", b""),
        Put(b"a", None),
        Put(b"a", b"new", Lifetime(ttl_ms=5000)),
        Put(b"a", b"new", Lifetime(session=b"no such session!")),
        Put(b"absent", b"new", keeps_lifetime=True),
        DeleteRange(b"a"),
    ],
)
@pytest.mark.parametrize(
    "failure",
    [
        (),
        (Range(b"a"),),
        (Range(b"a", b"c"), Range(b"b")),
        (Range(b"a", revision=2**60),),
        (Put(b"b", b"else"),),
    ],
)
def test_a_compare_and_swap_has_the_effect_of_a_planned_transaction(
    operation, failure, monkeypatch
) -> None:
    comparisons = [
        Comparison(key, Target.VERSION, relation, 1, range_end)
        for key, range_end in [(b"a", b""), (b"b", b""), (b"absent", b""), (b"a", b"c")]
        for relation in Relation
    ]

    def run():
        member = Member()
        member.put(b"a", b"b")
        results = [
            member.execute(Transaction((each,), (operation,), failure)) for each in comparisons
        ]
        keys = [member.machine.get(key) for key in (b"a", b"absent")]
        return results, keys, member.machine.digest

    swapped = run()
    monkeypatch.setattr(TransactionExecutor, "_swap", lambda *_: None)
    assert swapped == run()


def test_an_unknown_operation_is_rejected() -> None:
    """Skipping it would make members diverge."""
    with pytest.raises(MalformedPayloadError, match="an operation this version does not know"):
        decode_transaction(TransactionMessage(success=[OperationMessage()]))
    unknown = ComparisonMessage(target=99)  # type: ignore[arg-type]  # it has no name here
    with pytest.raises(MalformedPayloadError, match="a comparison this version does not know"):
        decode_transaction(TransactionMessage(comparisons=[unknown]))


def test_all_parts_of_a_transaction_round_trip() -> None:
    ranges = Range(b"a", b"b", 7), Range(b"")
    inner = Transaction((Comparison(b"", Target.VERSION, EQUAL, 0),), (Put(b"a", b""),), ranges)
    value = Comparison(b"a", Target.VALUE, LESS, b"x", b"b")
    transaction = Transaction((value,), (inner, Put(b"b", None)), ())
    message = TransactionMessage()
    fill_transaction(message, transaction)
    assert decode_transaction(message) == transaction
