"""Explains why a minimal non-linearizable history is not linearizable."""

from __future__ import annotations

from collections.abc import Sequence
from collections.abc import Set as AbstractSet
from itertools import permutations
from typing import NamedTuple

from tests.support.linearizability.history import Kind, Operation, Outcome
from tests.support.linearizability.report.labels import any_of, describe_operation, describe_state
from tests.support.linearizability.search import Search


class Contradiction(NamedTuple):
    """A short reason, and the operations whose results conflict."""

    reason: str
    operations: tuple[Operation, ...]


def contradiction_in(search: Search) -> Contradiction:
    """Explain why a search found no order."""
    operations = search.operations
    for one in operations:
        contradiction = (
            read_too_early(one, operations)
            or unjustified_rejection(one)
            or unobserved_condition(one, search.observed)
        )
        if contradiction is not None:
            return contradiction
    for one, other in permutations(operations, 2):
        contradiction = (
            ambiguous_etag(one, other) or lost_update(one, other) or etag_regression(one, other)
        )
        if contradiction is not None:
            return contradiction
    stuck, contents = search.stuck_at()
    alternatives = any_of(describe_state(*content) for content in contents)
    return Contradiction(f"{describe_operation(stuck)}, when the key was {alternatives}", (stuck,))


def read_too_early(read: Operation, operations: Sequence[Operation]) -> Contradiction | None:
    """Detect a read of a value that cannot have been written yet."""
    if read.kind is not Kind.GET or read.value is None:
        return None
    description = f"{read.client} read {read.value}"
    put = next((o for o in operations if o.kind is Kind.PUT and o.value == read.value), None)
    if put is None:
        return Contradiction(f"{description}, which was never put", (read,))
    if put.outcome is Outcome.REJECTED:
        return Contradiction(f"{description}, whose put was rejected", (put, read))
    if read.ended < put.began:
        return Contradiction(f"{description} before it was put", (read, put))
    return None


def unjustified_rejection(write: Operation) -> Contradiction | None:
    """Detect a failed condition that was absent or, by the response itself, true."""
    if write.outcome is not Outcome.REJECTED or write.expected not in {None, write.etag or 0}:
        return None
    reason = "without a condition" if write.expected is None else "though the key was as expected"
    return Contradiction(f"{write.client} was rejected {reason}", (write,))


def unobserved_condition(write: Operation, observed: AbstractSet[int]) -> Contradiction | None:
    """Detect a write that succeeded on an ETag that no response returned."""
    if write.outcome is not Outcome.DONE or not write.expected or write.expected in observed:
        return None
    reason = f"{write.client} replaced @{write.expected}, which no response had returned"
    return Contradiction(reason, (write,))


def ambiguous_etag(one: Operation, other: Operation) -> Contradiction | None:
    """Detect a value with two ETags, or an ETag shared by two writes."""
    if Outcome.REJECTED in {one.outcome, other.outcome} or None in {one.etag, other.etag}:
        return None
    if one.value is not None and one.value == other.value and one.etag != other.etag:
        reason = f"{one.value} was put more than once: it had @{one.etag}, and @{other.etag}"
        return Contradiction(reason, (one, other))
    if one.value != other.value and one.etag == other.etag:
        writes = " and ".join(write.value or "a deletion" for write in (one, other))
        return Contradiction(f"{writes} both had @{one.etag}", (one, other))
    return None


def lost_update(one: Operation, other: Operation) -> Contradiction | None:
    """Detect a lost update: two writes succeeded on the same ETag."""
    if not one.outcome is other.outcome is Outcome.DONE:
        return None
    if not one.expected or one.expected != other.expected:
        return None
    reason = f"{one.client} and {other.client} both changed @{one.expected}"
    return Contradiction(reason, (one, other))


def etag_regression(one: Operation, other: Operation) -> Contradiction | None:
    """Detect an ETag that is lower than one returned earlier. A key's ETags only increase."""
    earlier, later = one.etag, etag_seen_by(other)
    if one.deadline >= other.began or not earlier or not later or earlier <= later:
        return None
    reason = f"{other.client} found @{later} after {one.client} had seen @{earlier}"
    return Contradiction(reason, (one, other))


def etag_seen_by(operation: Operation) -> int | None:
    """Return the ETag that an operation observed or produced."""
    if operation.outcome is Outcome.DONE and operation.expected:
        return operation.expected
    return operation.etag
