"""Runs the calls to a witness's storage in a child process, one at a time."""

from __future__ import annotations

import time
from dataclasses import asdict
from pathlib import Path
from typing import Any

from gevent.lock import Semaphore

from anchor.node.witness.stores.interface import Stored, UnsafeStorageError, WitnessError
from anchor.security.witness_location import WitnessCredentials, parse_location
from anchor.system.child_process import Worker, WorkerBlockedError, WorkerError, WorkerTimeoutError

TIMEOUT_SECONDS = 3.0  # for a read or a swap
SETUP_SECONDS = 10.0  # for a creation, a deletion, or each request of a probe
PROBE_SECONDS = 60.0
START_SECONDS = 30.0
MAX_BLOCKED_PROCESSES = 4  # that were killed, but are still blocked in the kernel

_GRACE_SECONDS = 1.0  # lets the child report its own timeout, which says more


class WitnessStore:
    """One record. :class:`~anchor.node.witness.stores.interface.Backend` describes the calls."""

    def __init__(
        self, location: str, credentials: WitnessCredentials, cluster_id: str, timeout: float
    ) -> None:
        self.location = location
        script = Path(__file__).with_name("worker.py")
        settings = location, asdict(credentials), cluster_id
        self._worker = Worker("witness", script, settings, max_blocked=MAX_BLOCKED_PROCESSES)
        self._timeout = timeout
        self._setup_timeout = max(timeout, SETUP_SECONDS)
        self._lock = Semaphore()
        self._is_closed = False
        self.last_seconds = 0.0  # the duration of the last call, without the start of the process

    def read(self) -> Stored | None:
        result = self._call("read", self._timeout)
        return None if result is None else Stored(bytes.fromhex(result[0]), result[1])

    def create(self, data: bytes) -> bool:
        return bool(self._call("create", self._setup_timeout, data.hex()))

    def swap(self, tag: str, data: bytes) -> bool:
        return bool(self._call("swap", self._timeout, tag, data.hex()))

    def delete(self) -> None:
        self._call("delete", self._setup_timeout)

    def probe(self) -> None:
        """Test the storage on a scratch record. Other calls to this store wait meanwhile.

        Raises UnsafeStorageError if the storage ignores or races conditional writes.
        """
        self._call("probe", self._setup_timeout)

    def read_scratch(self, suffix: str) -> str | None:
        """Return the tag of a record beside the real one, or None. This also opens a connection."""
        tag: str | None = self._call("read_scratch", self._timeout, suffix)
        return tag

    def write_scratch(self, suffix: str, tag: str | None) -> bool:
        """Create that record, or swap it if it has a tag."""
        return bool(self._call("write_scratch", self._timeout, suffix, tag))

    def delete_scratch(self, suffix: str) -> None:
        self._call("delete_scratch", self._timeout, suffix)

    def close(self) -> None:
        """End the child, without waiting. A call in progress ends it when it returns."""
        self._is_closed = True
        if not self._lock.locked():
            self._worker.close(is_hung=True)

    def _call(self, method: str, seconds: float, *arguments: object) -> Any:  # noqa: ANN401 - JSON
        limit = PROBE_SECONDS if method == "probe" else seconds + _GRACE_SECONDS
        if not self._lock.acquire(timeout=limit):
            raise WitnessError("the storage has not responded to an earlier request")
        try:
            if self._is_closed:
                raise WitnessError("the connection to the storage is closed")
            if not self._worker.is_running:
                self._worker.call("start", [seconds], START_SECONDS)
            started_at = time.monotonic()
            result = self._worker.call(method, [seconds, *arguments], limit)
            self.last_seconds = time.monotonic() - started_at
        except WorkerTimeoutError:
            raise WitnessError(f"the storage did not respond within {limit:g} s") from None
        except WorkerBlockedError:
            raise WitnessError("the storage does not respond; check the mount") from None
        except WorkerError as error:
            is_unsafe = error.fields.get("is_unsafe")
            raise (UnsafeStorageError if is_unsafe else WitnessError)(str(error)) from None
        finally:
            if self._is_closed:
                self._worker.close(is_hung=True)
            self._lock.release()
        return result


def open_store(
    location: str,
    credentials: WitnessCredentials | None = None,
    cluster_id: str = "",
    *,
    timeout: float = TIMEOUT_SECONDS,
) -> WitnessStore:
    """Return the store at a location. ``cluster_id`` is the caller's, which cannot hold the record.

    ``timeout`` limits a read or a swap, in seconds.
    """
    try:
        location = parse_location(location)
    except ValueError as error:
        raise UnsafeStorageError(f"the location is invalid: {error}") from None
    return WitnessStore(location, credentials or WitnessCredentials(), cluster_id, timeout)
