"""Compares the checker with a brute-force search on tiny histories."""

from __future__ import annotations

import pytest
from hypothesis import given, settings

from tests.support.linearizability.brute_force import is_linearizable, observed_etags
from tests.support.linearizability.checker import check
from tests.support.linearizability.history import Operation
from tests.support.linearizability.search import Search
from tests.support.linearizability.shrinking import sources_of, without, without_condition
from tests.support.linearizability.strategies import (
    any_histories,
    nearly_valid_histories,
    valid_histories,
)

pytestmark = pytest.mark.system


@settings(max_examples=100)
@given(valid_histories())
def test_register_history_is_linearizable(history: list[Operation]) -> None:
    """This holds for any overlaps and lost responses."""
    assert is_linearizable(history, observed_etags(history))
    assert check(history) == []


@settings(max_examples=300)
@given(nearly_valid_histories() | any_histories())
def test_checker_and_brute_force_agree(history: list[Operation]) -> None:
    """The shrunk history must be non-linearizable on its own."""
    observed = observed_etags(history)
    violations = check(history)
    assert (violations == []) is is_linearizable(history, observed)
    for violation in violations:
        assert not violation.undecided
        assert set(violation.contradicting) <= set(violation.operations) <= set(history)
        assert not is_linearizable(violation.operations, observed)


@settings(max_examples=200)
@given(valid_histories())
def test_shrinking_steps_keep_a_valid_history_valid(history: list[Operation]) -> None:
    """Otherwise shrinking could create a contradiction that never occurred."""
    observed, sources = observed_etags(history), sources_of(history)
    for number, operation in enumerate(history):
        unconditional = history.copy()
        unconditional[number] = without_condition(operation)
        for candidate in (without(history, sources, {number}), unconditional):
            assert is_linearizable(candidate, observed)
            assert Search(candidate, observed).run(max_states=1000)
