"""Shrinks a non-linearizable history to a minimal part that is still not linearizable.

Removing a read, a rejection or a condition never makes a correct history incorrect. A write may
only be removed together with every operation that may have observed it; otherwise shrinking would
create a read of a value that was never put. Each operation therefore has *sources*, the writes that
it may have observed, and is removed with any of them.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING

from tests.support.linearizability.etags import resolve
from tests.support.linearizability.history import Kind, Operation, Outcome

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Iterable, Sequence

    type Numbered = tuple[int, Operation]


def shrink(
    operations: Sequence[Operation], is_impossible: Callable[[Sequence[Operation]], bool]
) -> list[Operation]:
    """Remove as many operations as possible, in large chunks first.

    Conditions that do not matter are removed from the returned writes.
    """
    remaining = sorted(operations, key=lambda operation: operation.began)
    chunk_size = len(remaining)
    while chunk_size:
        candidate = reduce_once(remaining, chunk_size, is_impossible)
        if candidate == remaining:
            chunk_size //= 2
        remaining = candidate
    return remaining


def reduce_once(
    operations: list[Operation],
    chunk_size: int,
    is_impossible: Callable[[Sequence[Operation]], bool],
) -> list[Operation]:
    """Try to remove each chunk of operations, or its conditions, from last to first."""
    sources = sources_of(operations)
    end = len(operations)
    while end > 0:
        start = max(0, end - chunk_size)
        middle = [without_condition(operation) for operation in operations[start:end]]
        for candidate in (
            without(operations, sources, set(range(start, end))),
            [*operations[:start], *middle, *operations[end:]],
        ):
            if candidate != operations and is_impossible(candidate):
                operations, sources = candidate, sources_of(candidate)
                break
        end = min(start, len(operations))
    return operations


def without_condition(operation: Operation) -> Operation:
    """Return a successful write without its condition."""
    return operation._replace(expected=None) if operation.outcome is Outcome.DONE else operation


def without(
    operations: list[Operation], sources: list[set[int]], removed: set[int]
) -> list[Operation]:
    """Remove these operations and, transitively, all that lose a source."""
    while more := {
        number
        for number, needed in enumerate(sources)
        if needed & removed and number not in removed
    }:
        removed |= more
    return [operation for number, operation in enumerate(operations) if number not in removed]


def sources_of(operations: Sequence[Operation]) -> list[set[int]]:
    """Return, for each operation, the indexes of the writes that it may have observed."""
    etags = resolve(operations, {operation.expected or 0 for operation in operations})
    puts, deletions = (
        [(number, o) for number, o in enumerate(operations) if o.kind is kind]
        for kind in (Kind.PUT, Kind.DELETE)
    )
    putters = {put.value: number for number, put in puts}
    sources: list[set[int]] = []
    for operation in operations:
        etag = seen_etag(operation)
        if operation.kind is Kind.GET and operation.value in putters:
            sources.append({putters[operation.value]})
        elif etag is None:
            sources.append(set())
        elif etag == 0:
            sources.append(deletions_seen(operation, deletions, puts))
        elif etag in etags.writes:
            sources.append({etags.writes[etag]})
        else:
            sources.append(unnamed_puts_seen(operation, puts, etags.etags))
    return sources


def seen_etag(operation: Operation) -> int | None:
    """Return the ETag that an operation observed: 0 for absent, None if it reveals none."""
    if operation.outcome is Outcome.REJECTED:
        etag = operation.etag or 0
        # None if the response contradicts itself
        return None if operation.expected in {None, etag} else etag
    return operation.etag or 0 if operation.kind is Kind.GET else operation.expected


def unnamed_puts_seen(
    witness: Operation, puts: Iterable[Numbered], named: Container[int]
) -> set[int]:
    """Return the puts that may have produced an observed ETag that has no known write."""
    return {
        number
        for number, put in puts
        if number not in named
        and put.outcome is not Outcome.REJECTED
        and put.began <= witness.deadline
        and put is not witness
    }


def deletions_seen(
    witness: Operation, deletions: Iterable[Numbered], puts: Iterable[Numbered]
) -> set[int]:
    """Return the deletes that may explain why the witness saw an absent key."""
    last_began, last_etag = -inf, 1
    for _, put in puts:
        if put.outcome is Outcome.DONE and put.ended < witness.began:
            last_began = max(last_began, put.began)
            last_etag = max(last_etag, put.etag or 0)
    return {
        number
        for number, deletion in deletions
        if deletion.outcome is not Outcome.REJECTED
        and last_began <= deletion.deadline
        and deletion.began <= witness.deadline
        and (deletion.expected is None or deletion.expected >= last_etag)
    }
