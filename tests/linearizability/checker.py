"""Checks a history for linearizability, one key at a time.

A history is linearizable if each operation can be given an instant between its start and its end
such that a register, applying the operations in that order, returns the same results. This holds
for a history exactly if it holds for each key (Herlihy and Wing, "Linearizability", 1990).

:mod:`.search` looks for an order. If there is none, :mod:`.shrinking` minimizes the history and
:mod:`.contradictions` explains it. :mod:`.revisions` checks all keys together.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, NamedTuple

from tests.linearizability.contradictions import contradiction_in
from tests.linearizability.history import Kind, Operation, Outcome
from tests.linearizability.search import Search
from tests.linearizability.smallest import smallest, without_condition
from tests.linearizability.text import as_text

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

STATES_MAX = 200_000  # takes a few seconds; a key that follows the recording rules needs about 100


class Violation(NamedTuple):
    """A non-linearizable part of a history. ``str()`` renders it for a terminal."""

    key: str
    why: str
    operations: tuple[Operation, ...]  # a minimal non-linearizable subset, sorted by start time
    contradicting: tuple[Operation, ...]  # the operations that ``reason`` refers to
    undecided: bool = False  # the search gave up; ``operations`` are those where it was stuck

    def __str__(self) -> str:
        return as_text(self)


def check(history: Sequence[Operation], *, states_max: int = STATES_MAX) -> list[Violation]:
    """Return at most one violation per key. An empty list means linearizable.

    If the search for a key exceeds ``max_states``, it returns an undecided violation. Raises
    ValueError for a malformed history.
    """
    operations_by_key = defaultdict(list)
    for operation in history:
        if tells_of_its_key(operation):
            # A transaction's condition on a key that it reads does not constrain the read.
            is_read = operation.kind is Kind.GET
            alone = operation._replace(expected=None) if is_read else operation
            operations_by_key[operation.key].append(alone)
    verdicts = (check_key(part, states_max) for part in operations_by_key.values())
    return [violation for violation in verdicts if violation is not None]


def tells_of_its_key(operation: Operation) -> bool:
    """Return whether it constrains its key. A failed transaction does not name the key."""
    if operation.outcome is Outcome.REFUSED:
        return operation.together is None
    return operation.kind is not Kind.GET or operation.outcome is Outcome.DONE


def check_key(operations: Sequence[Operation], states_max: int) -> Violation | None:
    """Check the operations on one key."""
    require_recorded_well(operations)
    told = {operation.etag for operation in operations if operation.etag is not None}
    search = Search(operations, told)
    is_linearizable = search.run(states_max)
    if is_linearizable:
        return None
    key = operations[0].key
    if is_linearizable is None:
        stuck, _ = search.stuck_at()
        beside = (o for o in operations if o.began <= stuck.ended and o.due >= stuck.began)
        why = f"undecided after {states_max} states: too many orders are possible"
        return Violation(key, why, in_order(beside), (stuck,), undecided=True)
    least = smallest(operations, Judge(told, states_max).is_impossible)
    search = Search(least, told)
    search.run(states_max)
    why, between = contradiction_in(search)
    recorded = {without_condition(operation): operation for operation in operations}
    shown, contradicting = (
        in_order(recorded[without_condition(operation)] for operation in part)
        for part in (least, between)
    )
    return Violation(key, why, shown, contradicting)


class Judge:
    """Checks subsets of a key's history, within a shared budget of search states."""

    def __init__(self, told: set[int], states: int) -> None:
        self._told = told
        self._states = states

    def is_impossible(self, operations: Sequence[Operation]) -> bool:
        """Return True only if the subset is certainly not linearizable."""
        search = Search(operations, self._told)
        is_linearizable = search.run(self._states)
        self._states -= len(search.reached)
        return is_linearizable is False


def require_recorded_well(operations: Sequence[Operation]) -> None:
    """Raise ValueError if the operations break the package's recording rules."""
    values = set()
    for operation in operations:
        if operation.ended < operation.began:
            raise ValueError(f"an operation ended before it began: {operation}")
        if operation.kind is Kind.PUT:
            if operation.value is None or operation.value in values:
                raise ValueError(f"each put needs a unique value: {operation}")
            values.add(operation.value)


def in_order(operations: Iterable[Operation]) -> tuple[Operation, ...]:
    """Sort operations by start time."""
    return tuple(sorted(operations, key=lambda operation: operation.began))
