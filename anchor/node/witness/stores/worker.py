"""The child process of a ``WitnessStore``."""

from __future__ import annotations

import os
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import cache, partial
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Any

from anchor.node.witness.stores.interface import UnsafeStorageError, WitnessError
from anchor.security.witness_location import WitnessCredentials
from anchor.settings import S3_SCHEME
from anchor.system import child_server

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.witness.stores.interface import Backend

if __name__ == "__main__":
    # Skip the ``__init__`` of these packages, which would load a whole node with RocksDB.
    for _path in ("node", "node/witness", "node/witness/stores", "storage"):
        _package = ModuleType(f"anchor.{_path.replace('/', '.')}")
        _package.__path__ = [str(Path(__file__).parents[3] / _path)]
        sys.modules[_package.__name__] = _package


def load_backend(
    location: str, credentials: WitnessCredentials, cluster_id: str
) -> Callable[[float], Backend]:
    """Import the backend for a location; return a function that builds it from a timeout."""
    if location.startswith("/"):
        from anchor.node.witness.stores.directory import DirectoryBackend  # noqa: PLC0415 - one of 3

        return lambda _seconds: DirectoryBackend(Path(location))
    if location.startswith(S3_SCHEME):
        from anchor.node.witness.stores.s3 import S3Backend  # noqa: PLC0415 - loads obstore

        return partial(S3Backend, location)
    from anchor.node.witness.stores.cluster import ClusterBackend  # noqa: PLC0415 - loads TLS

    return partial(ClusterBackend, location, credentials, cluster_id)


class Service:
    """The calls of a ``WitnessStore``. Each has a timeout, and data is hexadecimal."""

    def __init__(self, location: str, credentials: dict[str, Any], cluster_id: str) -> None:
        self._backend = cache(load_backend(location, WitnessCredentials(**credentials), cluster_id))
        self._scratch = cache(lambda seconds, suffix: self._backend(seconds).sibling(suffix))

    def start(self, _seconds: float) -> None:
        """Do nothing. The response shows that the backend is loaded."""

    def read(self, seconds: float) -> tuple[str, str] | None:
        stored = self._backend(seconds).read()
        return None if stored is None else (stored.data.hex(), stored.tag)

    def swap(self, seconds: float, tag: str, data: str) -> bool:
        return self._backend(seconds).swap(tag, bytes.fromhex(data))

    def create(self, seconds: float, data: str) -> bool:
        self._backend(seconds).prepare()
        return self._backend(seconds).create(bytes.fromhex(data))

    def delete(self, seconds: float) -> None:
        self._backend(seconds).delete()

    def read_scratch(self, seconds: float, suffix: str) -> str | None:
        stored = self._scratch(seconds, suffix).read()
        return stored and stored.tag

    def write_scratch(self, seconds: float, suffix: str, tag: str | None) -> bool:
        scratch, data = self._scratch(seconds, suffix), os.urandom(16)
        return scratch.create(data) if tag is None else scratch.swap(tag, data)

    def delete_scratch(self, seconds: float, suffix: str) -> None:
        self._scratch(seconds, suffix).delete()

    def probe(self, seconds: float) -> None:
        self._backend(seconds).prepare()
        probe_backend(self._backend(seconds))


if __name__ == "__main__":
    child_server.serve(
        Service,
        WitnessError,
        lambda error: {"reason": str(error), "is_unsafe": isinstance(error, UnsafeStorageError)},
    )


# --------------------------------------------------------------------- probing
# Tests whether storage enforces conditional writes, on a scratch record beside the real one.
#
# A server that ignores a condition always fails. One that checks it and writes in two steps fails
# only if it loses a race, so a probe can prove storage unsafe, but never safe.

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
