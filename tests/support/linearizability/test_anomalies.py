"""The checker detects and explains classic anomalies, and accepts odd but valid histories."""

from __future__ import annotations

from textwrap import dedent

import pytest

from tests.support.linearizability.brute_force import observed_etags
from tests.support.linearizability.builders import delete, get, lasting, lost, put, rejected
from tests.support.linearizability.checker import check
from tests.support.linearizability.history import Operation
from tests.support.linearizability.search import Search
from tests.support.linearizability.shrinking import sources_of, without


def expect(drawing: str, *history: Operation) -> None:
    """Check that the history has exactly one violation, rendered like this."""
    (violation,) = check(history)
    assert str(violation) == dedent(drawing).strip()


def test_stale_read() -> None:
    """A read returns a value that was overwritten before it began."""
    expect(
        """
        k: c6 found @3 after c2 had seen @5
          c0 ├─┤         put a → done @3
        * c2     ├─┤     put b → done @5
        * c6         ├─┤ get → a @3
        """,
        put(0, "a", 3),
        put(2, "b", 5),
        get(4, "b", 5),
        get(6, "a", 3),
    )


def test_reads_go_back_during_a_write() -> None:
    """Either value is valid, but not the new one before the old one."""
    expect(
        """
        k: c6 found @3 after c4 had seen @5
          c0 ├─┤         put a → done @3
          c2     ├─────┤ put b → done @5
        * c4     ├─┤     get → b @5
        * c6         ├─┤ get → a @3
        """,
        put(0, "a", 3),
        lasting(put(2, "b", 5), 9),
        get(4, "b", 5),
        get(6, "a", 3),
    )


def test_lost_update() -> None:
    """Two writes replace the same version, so one of them is lost."""
    expect(
        """
        k: c3: put c if @3 → done @6, when the key was b @5
          c0 ├─┤     put a → done @3
          c2     ├─┤ put b if @3 → done @5
        * c3     ├─┤ put c if @3 → done @6
        """,
        put(0, "a", 3),
        lasting(put(2, "b", 5, expected=3), 9),
        put(3, "c", 6, expected=3),
    )


def test_lost_acknowledged_write() -> None:
    expect(
        """
        k: c4: get → absent, when the key was a @3
          c2 ├─┤     put a → done @3
        * c4     ├─┤ get → absent
        """,
        get(0),
        put(2, "a", 3),
        get(4),
    )


def test_read_of_a_rejected_write() -> None:
    expect(
        """
        k: c4 read b, whose put was rejected
          c0 ├─┤         put a → done @3
        * c2     ├─┤     put b if @2 → rejected: @3
        * c4         ├─┤ get → b @5
        """,
        put(0, "a", 3),
        rejected(put(2, "b", None, expected=2), 3),
        get(4, "b", 5),
    )


def test_read_of_a_value_that_was_never_put() -> None:
    expect(
        """
        k: c2 read b, which was never put
        * c2 ├─┤ get → b @5
        """,
        put(0, "a", 3),
        get(2, "b", 5),
    )


def test_read_of_a_write_that_had_not_begun() -> None:
    expect(
        """
        k: c0 read a before it was put
        * c0 ├─┤     get → a @3
        * c2     ├─┤ put a → done @3
        """,
        get(0, "a", 3),
        put(2, "a", 3),
    )


def test_overwritten_value_reappears() -> None:
    """A new ETag is no excuse: each put takes effect once."""
    expect(
        """
        k: a was put more than once: it had @3, and @7
        * c0 ├─┤     put a → done @3
        * c6     ├─┤ get → a @7
        """,
        put(0, "a", 3),
        put(2, "b", 5),
        get(4, "b", 5),
        get(6, "a", 7),
    )


def test_retried_write_applied_twice() -> None:
    """ABA: the retry overwrote another client's write."""
    expect(
        """
        k: a was put more than once: it had @3, and @7
          c0 ├┄┄┄┄┄┄ put a → no response
        * c2 ├─┤     get → a @3
        * c6     ├─┤ get → a @7
        """,
        lost(put(0, "a", None)),
        get(2, "a", 3),
        put(4, "b", 5),
        get(6, "a", 7),
    )


def test_deleted_value_reappears() -> None:
    expect(
        """
        k: c4: get → a @3, when the key was absent
          c0 ├─┤         put a → done @3
          c2     ├─┤     delete → done
        * c4         ├─┤ get → a @3
        """,
        put(0, "a", 3),
        delete(2),
        get(4, "a", 3),
    )


def test_conditional_write_succeeds_on_an_old_etag() -> None:
    expect(
        """
        k: c4 found @3 after c2 had seen @5
          c0 ├─┤         put a → done @3
        * c2     ├─┤     put b → done @5
        * c4         ├─┤ put c if @3 → done @7
        """,
        put(0, "a", 3),
        put(2, "b", 5),
        put(4, "c", 7, expected=3),
    )


def test_conditional_write_succeeds_on_a_deleted_key() -> None:
    expect(
        """
        k: c4: put b if @3 → done @7, when the key was absent
          c0 ├─┤         put a → done @3
          c2     ├─┤     delete → done
        * c4         ├─┤ put b if @3 → done @7
        """,
        put(0, "a", 3),
        delete(2),
        put(4, "b", 7, expected=3),
    )


def test_version_deleted_twice() -> None:
    expect(
        """
        k: c2 and c3 both changed @3
          c0 ├─┤     put a → done @3
        * c2     ├─┤ delete if @3 → done
        * c3     ├─┤ delete if @3 → done
        """,
        put(0, "a", 3),
        lasting(delete(2, expected=3), 2),
        delete(3, expected=3),
    )


def test_key_created_twice() -> None:
    expect(
        """
        k: c1: put b if absent → done @5, when the key was a @3
          c0 ├─┤ put a if absent → done @3
        * c1 ├─┤ put b if absent → done @5
        """,
        lasting(put(0, "a", 3, expected=0), 2),
        put(1, "b", 5, expected=0),
    )


def test_rejection_although_the_condition_held() -> None:
    expect(
        """
        k: c2 was rejected though the key was as expected
        * c2 ├─┤ put b if @3 → rejected: @3
        """,
        put(0, "a", 3),
        rejected(put(2, "b", None, expected=3), 3),
    )


def test_rejection_with_a_stale_etag() -> None:
    expect(
        """
        k: c4 found @3 after c2 had seen @5
          c0 ├─┤         put a → done @3
        * c2     ├─┤     put b → done @5
        * c4         ├─┤ put c if @5 → rejected: @3
        """,
        put(0, "a", 3),
        put(2, "b", 5),
        rejected(put(4, "c", None, expected=5), 3),
    )


def test_etag_regresses() -> None:
    expect(
        """
        k: c2 found @2 after c0 had seen @3
        * c0 ├─┤     put a → done @3
        * c2     ├─┤ put b → done @2
        """,
        put(0, "a", 3),
        put(2, "b", 2),
    )


def test_etag_shared_by_two_writes() -> None:
    expect(
        """
        k: a and b both had @3
        * c0 ├─┤ put a → done @3
        * c1 ├─┤ put b → done @3
        """,
        lasting(put(0, "a", 3), 2),
        put(1, "b", 3),
    )


def test_condition_on_an_etag_that_was_never_returned() -> None:
    expect(
        """
        k: c4 replaced @5, which no response had returned
          c2 ├┄┄ put b → no response
        * c4 ├─┤ put c if @5 → done @7
        """,
        put(0, "a", 3),
        lost(put(2, "b", None)),
        put(4, "c", 7, expected=5),
    )


A, B = put(0, "a", 3), put(2, "b", 5)
ODD = [
    pytest.param([A, lasting(B, 9), get(4, "a", 3), get(6, "b", 5)], id="read meanwhile"),
    pytest.param([A, B, lost(put(1, "c", None)), get(9, "c", 7)], id="lost write comes late"),
    pytest.param([A, B, lost(delete(1)), get(9)], id="lost deletion comes late"),
    pytest.param([A, lost(put(1, "c", None)), get(9, "a", 3)], id="lost write never comes"),
    pytest.param([A, lost(delete(1, expected=9)), get(9, "a", 3)], id="lost and rejected"),
    pytest.param([A, delete(2), delete(4), get(6)], id="nothing left to delete"),
    pytest.param([A, put(4, "b", 5, expected=3), get(6, "b", 5)], id="as expected"),
    pytest.param([A, rejected(put(4, "b", None, expected=0), 3)], id="not as expected"),
    pytest.param(
        [
            A,
            lost(put(2, "b", None)),
            rejected(delete(4, expected=3), 5),
            put(6, "c", 7, expected=5),
        ],
        id="etag of a lost write returned by a rejection",
    ),
    pytest.param(
        [put(0, "a", None), rejected(delete(2, expected=0), 3)],
        id="etag that only a rejection returned",
    ),
    pytest.param([A, delete(2)._replace(etag=5), get(4)], id="deletion that returned its etag"),
    pytest.param(
        [A, delete(2), lasting(put(4, "b", 7), 9), get(6)], id="deletion seen before a slow write"
    ),
    pytest.param(
        [A, lasting(rejected(put(2, "c", None, expected=3), 5), 9), lost(put(4, "b", None))],
        id="rejected for a lost write that began later",
    ),
]


@pytest.mark.parametrize("history", ODD)
def test_odd_but_valid_history_is_accepted(history: list[Operation]) -> None:
    assert check(history) == []


def test_keys_are_checked_independently() -> None:
    stale = [A, B, get(4, "a", 3)]
    elsewhere = [operation._replace(key="other") for operation in stale]
    assert check([*stale[:2], *elsewhere[::2]]) == []
    assert [violation.key for violation in check([*stale, *elsewhere])] == ["k", "other"]


@pytest.mark.parametrize("history", ODD)
def test_removing_an_operation_with_its_dependents_keeps_a_history_valid(
    history: list[Operation],
) -> None:
    sources = sources_of(history)
    for number in range(len(history)):
        assert Search(without(history, sources, {number}), observed_etags(history)).run(
            max_states=99
        )
