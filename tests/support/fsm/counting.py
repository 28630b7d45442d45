"""Runs queries of the count index on any store, without an event loop."""

from __future__ import annotations

from itertools import islice

from anchor.fsm import StateMachine
from anchor.fsm.listing import IterableStore
from anchor.node.reads.range_counter import RangeCounter, Steps


def counter_of(machine: StateMachine, store: IterableStore, max_keys: int = 1000) -> RangeCounter:
    """Return a counter whose scans end after ``max_keys``, as slow ones do."""

    def read_keys(start: bytes, end: bytes, limit: int) -> tuple[list[bytes], bool]:
        limit = min(limit, max_keys)
        keys = [key for key, _ in islice(store.iterate(b"k", start), limit) if key < end]
        return keys, len(keys) < limit

    return RangeCounter(machine, read_keys)


def finish[T](steps: Steps[T]) -> T:
    """Run all steps of a query and return its result."""
    while True:
        try:
            next(steps)
        except StopIteration as stop:
            result: T = stop.value
            return result
