"""A naive linearizability check for tiny single-key histories, used to test the real one."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from collections.abc import Set as AbstractSet
from typing import NamedTuple

from tests.support.linearizability.history import Kind, Operation, Outcome

UNOBSERVED = -1


class Register(NamedTuple):
    """A key's state. ``etag`` is 0 if the key is absent."""

    value: str | None = None
    etag: int = 0
    highest_etag: int = 0  # so far


def observed_etags(operations: Sequence[Operation]) -> set[int]:
    """Return all ETags that any response returned."""
    return {operation.etag for operation in operations if operation.etag is not None}


def is_linearizable(operations: Sequence[Operation], observed: AbstractSet[int]) -> bool:
    """Try all orders, and all ``observed`` ETags for each put of unknown outcome."""
    return explains(Register(), list(operations), [*observed, UNOBSERVED])


def explains(register: Register, remaining: list[Operation], etags: list[int]) -> bool:
    """Return whether some order of the remaining operations is valid from this state."""
    if all(operation.outcome is Outcome.UNKNOWN for operation in remaining):
        return True
    return any(
        explains(after, remaining[:index] + remaining[index + 1 :], etags)
        for index, operation in enumerate(remaining)
        if not any(ended_before(other, operation) for other in remaining)
        for after in successors(register, operation, etags)
    )


def ended_before(one: Operation, other: Operation) -> bool:
    """Return whether ``one`` certainly took effect before ``other``."""
    return one.outcome is not Outcome.UNKNOWN and one.ended < other.began


def successors(register: Register, operation: Operation, etags: list[int]) -> Iterator[Register]:
    """Yield the possible states after an operation, or nothing if its result is impossible."""
    value, etag, highest_etag = register
    if operation.kind is Kind.GET:
        if operation.value == value and operation.etag in {None, etag}:
            yield register
    elif operation.outcome is Outcome.REJECTED:
        if operation.expected not in {None, etag} and (operation.etag or 0) == etag:
            yield register
    elif operation.expected in {None, etag}:
        for new_etag in etags if operation.etag is None else [operation.etag]:
            if new_etag == UNOBSERVED or new_etag > highest_etag:
                is_put = operation.kind is Kind.PUT
                state = (operation.value, new_etag) if is_put else (None, 0)
                yield Register(*state, max(highest_etag, new_etag))
