"""The checker's cost on histories of realistic length, measured in search states."""

from __future__ import annotations

import random
from collections import defaultdict

import pytest

from tests.support.linearizability.brute_force import observed_etags
from tests.support.linearizability.builders import get, put
from tests.support.linearizability.checker import check
from tests.support.linearizability.generator import generate_history
from tests.support.linearizability.history import Kind, Operation
from tests.support.linearizability.search import Search
from tests.support.scale import scaled


@pytest.mark.system
@pytest.mark.parametrize(
    ("clients", "lost"), [(8, 0.02), (8, 0.3), (30, 0.1)], ids=["usual", "lossy", "crowded"]
)
def test_check_needs_about_one_state_per_operation(clients: int, lost: float) -> None:
    by_key = defaultdict(list)
    for operation in generate_history(1, 4000, keys=20, clients=clients, lost=lost):
        by_key[operation.key].append(operation)
    reached = 0
    for history in by_key.values():
        search = Search(history, observed_etags(history))
        assert search.run(max_states=10_000)
        reached += len(search.reached)
    assert reached < 2 * 4000


def test_exhausted_search_is_reported_as_a_violation() -> None:
    """It must not be mistaken for a passed check."""
    (violation,) = check(generate_history(1, 200), max_states=50)
    assert violation.undecided
    assert violation.reason == "undecided after 50 states: too many orders are possible"
    assert check(generate_history(1, 200)) == []


@pytest.mark.parametrize("seed", range(scaled(5)))
def test_one_stale_read_among_hundreds_shrinks_to_a_few_operations(seed: int) -> None:
    history = generate_history(seed, 300)
    index, read = random.Random(seed).choice(
        [
            (index, operation)
            for index, operation in enumerate(history)
            if index > 100 and operation.kind is Kind.GET
        ]
    )
    old = next(o for o in history if o.kind is Kind.GET and o.value is not None)
    stale = read._replace(value=old.value, etag=old.etag)
    history[index] = stale
    (violation,) = check(history)
    assert stale in violation.contradicting
    assert len(violation.operations) <= 4


@pytest.mark.parametrize(
    "history",
    [
        pytest.param([put(0, "a", 3), put(2, "a", 5)], id="a value that was put twice"),
        pytest.param([get(0)._replace(ended=-1)], id="an end before the beginning"),
    ],
)
def test_malformed_history_is_rejected(history: list[Operation]) -> None:
    with pytest.raises(ValueError, match=r"unique value|before it began"):
        check(history)
