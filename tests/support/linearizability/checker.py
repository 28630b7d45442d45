"""Checks a history for linearizability, one key at a time.

A history is linearizable if each operation can be given an instant between its start and its end
such that a register, applying the operations in that order, returns the same results. This holds
for a history exactly if it holds for each key (Herlihy and Wing, "Linearizability", 1990).

:mod:`.search` looks for an order. If there is none, :mod:`.shrinking` minimizes the history and
:mod:`.contradictions` explains it. :mod:`.revisions` checks all keys together.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from tests.support.linearizability.contradictions import contradiction_in
from tests.support.linearizability.history import Kind, Operation, Outcome
from tests.support.linearizability.report.text import render_text
from tests.support.linearizability.search import Search
from tests.support.linearizability.shrinking import shrink, without_condition

MAX_STATES = 200_000  # takes a few seconds; a key that follows the recording rules needs about 100


class Violation(NamedTuple):
    """A non-linearizable part of a history. ``str()`` renders it for a terminal."""

    key: str
    reason: str
    operations: tuple[Operation, ...]  # a minimal non-linearizable subset, sorted by start time
    contradicting: tuple[Operation, ...]  # the operations that ``reason`` refers to
    undecided: bool = False  # the search gave up; ``operations`` are those where it was stuck

    def __str__(self) -> str:
        return render_text(self)


def check(history: Sequence[Operation], *, max_states: int = MAX_STATES) -> list[Violation]:
    """Return at most one violation per key. An empty list means linearizable.

    If the search for a key exceeds ``max_states``, it returns an undecided violation. Raises
    ValueError for a malformed history.
    """
    operations_by_key = defaultdict(list)
    for operation in history:
        if constrains_its_key(operation):
            # A transaction's condition on a key that it reads does not constrain the read.
            is_read = operation.kind is Kind.GET
            unconditional = operation._replace(expected=None) if is_read else operation
            operations_by_key[operation.key].append(unconditional)
    verdicts = (check_key(part, max_states) for part in operations_by_key.values())
    return [violation for violation in verdicts if violation is not None]


def constrains_its_key(operation: Operation) -> bool:
    """Return whether it constrains its key. A failed transaction does not name the key."""
    if operation.outcome is Outcome.REJECTED:
        return operation.transaction is None
    return operation.kind is not Kind.GET or operation.outcome is Outcome.DONE


def check_key(operations: Sequence[Operation], max_states: int) -> Violation | None:
    """Check the operations on one key."""
    validate(operations)
    observed = {operation.etag for operation in operations if operation.etag is not None}
    search = Search(operations, observed)
    is_linearizable = search.run(max_states)
    if is_linearizable:
        return None
    key = operations[0].key
    if is_linearizable is None:
        stuck, _ = search.stuck_at()
        concurrent = (o for o in operations if o.began <= stuck.ended and o.deadline >= stuck.began)
        reason = f"undecided after {max_states} states: too many orders are possible"
        return Violation(key, reason, by_start_time(concurrent), (stuck,), undecided=True)
    minimal = shrink(operations, SubsetChecker(observed, max_states).is_impossible)
    search = Search(minimal, observed)
    search.run(max_states)
    reason, involved = contradiction_in(search)
    recorded = {without_condition(operation): operation for operation in operations}
    shown, contradicting = (
        by_start_time(recorded[without_condition(operation)] for operation in part)
        for part in (minimal, involved)
    )
    return Violation(key, reason, shown, contradicting)


class SubsetChecker:
    """Checks subsets of a key's history, within a shared budget of search states."""

    def __init__(self, observed: set[int], states: int) -> None:
        self._observed = observed
        self._states = states

    def is_impossible(self, operations: Sequence[Operation]) -> bool:
        """Return True only if the subset is certainly not linearizable."""
        search = Search(operations, self._observed)
        is_linearizable = search.run(self._states)
        self._states -= len(search.reached)
        return is_linearizable is False


def validate(operations: Sequence[Operation]) -> None:
    """Raise ValueError if the operations break the package's recording rules."""
    values = set()
    for operation in operations:
        if operation.ended < operation.began:
            raise ValueError(f"an operation ended before it began: {operation}")
        if operation.kind is Kind.PUT:
            if operation.value is None or operation.value in values:
                raise ValueError(f"each put needs a unique value: {operation}")
            values.add(operation.value)


def by_start_time(operations: Iterable[Operation]) -> tuple[Operation, ...]:
    """Sort operations by start time."""
    return tuple(sorted(operations, key=lambda operation: operation.began))
