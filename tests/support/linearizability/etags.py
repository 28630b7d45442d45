"""Matches the writes of a key with the ETags that responses returned.

Each value is put once, so a read of it reveals the ETag of that put, even if the put itself got no
response. An ETag that only a failed condition returned has no known write: it must belong to a put
of unknown outcome whose value was never read.
"""

from __future__ import annotations

from collections.abc import Sequence
from collections.abc import Set as AbstractSet
from typing import NamedTuple

from tests.support.linearizability.history import Kind, Operation, Outcome


class Etags(NamedTuple):
    """The known relations between writes, identified by index, and ETags."""

    putters: dict[str | None, int]  # the put of each value, unless it was rejected
    etags: dict[int, int]  # the ETag of each write
    writes: dict[int, int]  # the write of each ETag; if responses conflict, one of them
    ascending: list[int]  # all relevant ETags, with or without a known write

    def putter_of(self, read: Operation) -> int | None:
        """Return the put of the value that was read, or None if none fits the read's ETag."""
        putter = self.putters.get(read.value)
        if read.etag is not None and self.writes.get(read.etag) != putter:
            return None
        return putter


def resolve(operations: Sequence[Operation], observed: AbstractSet[int]) -> Etags:
    """Match ETags with writes. ``observed`` has every ETag that a response returned."""
    putters: dict[str | None, int] = {}
    etags: dict[int, int] = {}
    mentioned: set[int] = set()
    for number, operation in enumerate(operations):
        if operation.outcome is Outcome.REJECTED:
            mentioned.add(operation.etag or 0)
        elif operation.kind is not Kind.GET:
            mentioned |= observed & {operation.expected}
            if operation.etag is not None:
                etags[number] = operation.etag
            if operation.kind is Kind.PUT:
                putters[operation.value] = number
    for operation in operations:
        if operation.kind is Kind.GET and operation.etag is not None:
            putter = putters.get(operation.value)
            if putter is not None:
                etags.setdefault(putter, operation.etag)
    writes: dict[int, int] = {}
    for write, etag in etags.items():
        writes.setdefault(etag, write)
    ascending = sorted((mentioned | writes.keys()) - {0})
    return Etags(putters, etags, writes, ascending)
