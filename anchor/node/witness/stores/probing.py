"""Tests whether storage enforces conditional writes, on a scratch record beside the real one.

A server that ignores a condition always fails. One that checks it and writes in two steps fails
only if it loses a race, so a probe can prove storage unsafe, but never safe.
"""

from __future__ import annotations

import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from anchor.node.witness.stores.interface import UnsafeStorageError, WitnessError

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.witness.stores.interface import Backend

WRITERS = 4
MIN_ROUNDS, MAX_ROUNDS = 3, 12
RACE_SECONDS = 2.0  # slow storage gets fewer rounds


def probe_backend(backend: Backend) -> None:
    """Raise UnsafeStorageError if a guarantee is violated, or WitnessError if a request fails."""
    scratch = backend.sibling(f".probe-{os.urandom(8).hex()}")
    identity = backend.identify()
    try:
        _check_conditions(scratch)
        _check_races(scratch)
    except WitnessError:
        with suppress(WitnessError):
            scratch.delete()
        if backend.identify() != identity:  # The scratch record vanished, which proves nothing.
            raise WitnessError("the mount changed during the probe; try again") from None
        raise
    scratch.delete()


def _check_conditions(scratch: Backend) -> None:
    first, second = _unique_data(), _unique_data()
    is_created = scratch.create(first)
    old_tag = _read_back(scratch, first, is_acknowledged=is_created)
    _require(not scratch.create(_unique_data()), "it created a record that already existed")
    _read_back(scratch, first)
    is_swapped = scratch.swap(old_tag, second)
    tag = _read_back(scratch, second, is_acknowledged=is_swapped)
    _require(not scratch.swap(old_tag, _unique_data()), "it accepted a write with an outdated tag")
    _read_back(scratch, second)
    scratch.delete()
    _require(not scratch.swap(tag, _unique_data()), "it accepted a write to a deleted record")
    _require(scratch.read() is None, "it returned a deleted record")


def _check_races(scratch: Backend) -> None:
    deadline = time.monotonic() + RACE_SECONDS
    with ThreadPoolExecutor(WRITERS) as pool:
        tag = _race(pool, scratch, scratch.create)
        for finished in range(1, MAX_ROUNDS):
            if finished >= MIN_ROUNDS and time.monotonic() > deadline:
                return
            tag = _race(pool, scratch, partial(scratch.swap, tag))


def _race(pool: ThreadPoolExecutor, scratch: Backend, write: Callable[[bytes], bool]) -> str:
    """Send the same conditional write from several threads; return the resulting tag."""
    barrier = threading.Barrier(WRITERS)

    def attempt(data: bytes) -> bool:
        barrier.wait()
        return write(data)

    drafts = [_unique_data() for _ in range(WRITERS)]
    attempts = {data: pool.submit(attempt, data) for data in drafts}
    # Some servers limit the write rate of an object, so only a failure of all writers counts.
    answered = {data: each.result() for data, each in attempts.items() if not each.exception()}
    winners = [data for data, has_won in answered.items() if has_won]
    _require(len(winners) <= 1, f"it accepted {len(winners)} concurrent writes with one condition")
    if winners:
        return _read_back(scratch, winners[0])
    for each in attempts.values():
        each.result()
    stored = scratch.read()  # the winner's response may have been lost
    if stored is None or stored.data not in drafts:
        raise WitnessError("the storage rejected all of several concurrent writes; try again")
    return stored.tag


def _read_back(scratch: Backend, data: bytes, *, is_acknowledged: bool = True) -> str:
    stored = scratch.read()
    if stored is None or stored.data != data:
        stale = "a read did not return the latest acknowledged write"
        raise _unsafe(stale if is_acknowledged else "it rejected a write whose condition was met")
    return stored.tag


def _unique_data() -> bytes:
    return f"anchor witness probe {os.urandom(8).hex()}\n".encode()


def _require(condition: bool, violation: str) -> None:  # noqa: FBT001 - like an assertion
    if not condition:
        raise _unsafe(violation)


def _unsafe(violation: str) -> UnsafeStorageError:
    return UnsafeStorageError(
        f"the storage does not support atomic conditional writes: {violation}; use other storage"
    )
