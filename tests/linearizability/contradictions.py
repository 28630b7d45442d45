"""Explains why a minimal non-linearizable history is not linearizable."""

from __future__ import annotations

from itertools import permutations
from typing import TYPE_CHECKING, NamedTuple

from tests.linearizability.history import Kind, Operation, Outcome
from tests.linearizability.wording import any_of, held, sentence

if TYPE_CHECKING:
    from collections.abc import Sequence
    from collections.abc import Set as AbstractSet

    from tests.linearizability.search import Search


class Contradiction(NamedTuple):
    """A short reason, and the operations whose results conflict."""

    why: str
    between: tuple[Operation, ...]


def contradiction_in(search: Search) -> Contradiction:
    """Explain why a search found no order."""
    operations = search.operations
    for one in operations:
        found = (
            read_too_early(one, operations)
            or refused_for_nothing(one)
            or expected_by_chance(one, search.told)
        )
        if found is not None:
            return found
    for one, other in permutations(operations, 2):
        found = two_etags(one, other) or replaced_twice(one, other) or back_in_time(one, other)
        if found is not None:
            return found
    stuck, contents = search.stuck_at()
    alternatives = any_of(held(*content) for content in contents)
    return Contradiction(f"{sentence(stuck)}, when the key was {alternatives}", (stuck,))


def read_too_early(read: Operation, operations: Sequence[Operation]) -> Contradiction | None:
    """Detect a read of a value that cannot have been written yet."""
    if read.kind is not Kind.GET or read.value is None:
        return None
    what = f"{read.client} read {read.value}"
    put = next((o for o in operations if o.kind is Kind.PUT and o.value == read.value), None)
    if put is None:
        return Contradiction(f"{what}, which was never put", (read,))
    if put.outcome is Outcome.REFUSED:
        return Contradiction(f"{what}, whose put was rejected", (put, read))
    if read.ended < put.began:
        return Contradiction(f"{what} before it was put", (read, put))
    return None


def refused_for_nothing(write: Operation) -> Contradiction | None:
    """Detect a failed condition that was absent or, by the response itself, true."""
    if write.outcome is not Outcome.REFUSED or write.expected not in {None, write.etag or 0}:
        return None
    why = "without a condition" if write.expected is None else "though the key was as expected"
    return Contradiction(f"{write.client} was rejected {why}", (write,))


def expected_by_chance(write: Operation, told: AbstractSet[int]) -> Contradiction | None:
    """Detect a write that succeeded on an ETag that no response returned."""
    if write.outcome is not Outcome.DONE or not write.expected or write.expected in told:
        return None
    why = f"{write.client} replaced @{write.expected}, which no response had returned"
    return Contradiction(why, (write,))


def two_etags(one: Operation, other: Operation) -> Contradiction | None:
    """Detect a value with two ETags, or an ETag shared by two writes."""
    if Outcome.REFUSED in {one.outcome, other.outcome} or None in {one.etag, other.etag}:
        return None
    if one.value is not None and one.value == other.value and one.etag != other.etag:
        why = f"{one.value} was put more than once: it had @{one.etag}, and @{other.etag}"
        return Contradiction(why, (one, other))
    if one.value != other.value and one.etag == other.etag:
        writes = " and ".join(write.value or "a deletion" for write in (one, other))
        return Contradiction(f"{writes} both had @{one.etag}", (one, other))
    return None


def replaced_twice(one: Operation, other: Operation) -> Contradiction | None:
    """Detect a lost update: two writes succeeded on the same ETag."""
    if not one.outcome is other.outcome is Outcome.DONE:
        return None
    if not one.expected or one.expected != other.expected:
        return None
    why = f"{one.client} and {other.client} both changed @{one.expected}"
    return Contradiction(why, (one, other))


def back_in_time(one: Operation, other: Operation) -> Contradiction | None:
    """Detect an ETag that is lower than one returned earlier. A key's ETags only increase."""
    told, found = one.etag, found_etag(other)
    if one.due >= other.began or not told or not found or told <= found:
        return None
    why = f"{other.client} found @{found} after {one.client} had seen @{told}"
    return Contradiction(why, (one, other))


def found_etag(operation: Operation) -> int | None:
    """Return the ETag that an operation observed or produced."""
    if operation.outcome is Outcome.DONE and operation.expected:
        return operation.expected
    return operation.etag
