"""Runs the calls to a witness's storage in a child process, one at a time.

A thread that is blocked on a hung mount cannot be stopped, and can keep its process from exiting
and from releasing the data directory. A child can be killed, or abandoned. It also keeps obstore
out of the node.
"""

from __future__ import annotations

import json
import os
import signal
import time
from dataclasses import asdict
from pathlib import Path
from typing import Any

import gevent
from gevent.lock import Semaphore

from anchor.node.backups.subprocess_io import ChildProcess
from anchor.node.witness.stores.interface import Stored, UnsafeStorageError, WitnessError
from anchor.security.witness_location import WitnessCredentials, parse_location

TIMEOUT_SECONDS = 3.0  # for a read or a swap
SETUP_SECONDS = 10.0  # for a creation, a deletion, or each request of a probe
PROBE_SECONDS = 60.0
START_SECONDS = 30.0
MAX_BLOCKED_PROCESSES = 4  # that were killed, but are still blocked in the kernel

_GRACE_SECONDS = 1.0  # lets the child report its own timeout, which says more
_killed: dict[ChildProcess, str] = {}  # with their locations; a store may be opened many times


class WitnessStore:
    """One record. :class:`~anchor.node.witness.stores.interface.Backend` describes the calls."""

    def __init__(
        self, location: str, credentials: WitnessCredentials, cluster_id: str, timeout: float
    ) -> None:
        self.location = location
        self._settings = [os.getpid(), location, asdict(credentials), cluster_id]
        self._timeout = timeout
        self._setup_timeout = max(timeout, SETUP_SECONDS)
        self._lock = Semaphore()
        self._child: ChildProcess | None = None
        self._is_closed = False
        self.last_seconds = 0.0  # the duration of the last call, without the start of the process

    def read(self) -> Stored | None:
        result = self._call("read", self._timeout)
        return None if result is None else Stored(bytes.fromhex(result[0]), result[1])

    def create(self, data: bytes) -> bool:
        return bool(self._call("create", self._setup_timeout, data=data.hex()))

    def swap(self, tag: str, data: bytes) -> bool:
        return bool(self._call("swap", self._timeout, tag=tag, data=data.hex()))

    def delete(self) -> None:
        self._call("delete", self._setup_timeout)

    def probe(self) -> None:
        """Test the storage on a scratch record. Other calls to this store wait meanwhile."""
        self._call("probe", self._setup_timeout)

    def create_scratch(self, suffix: str) -> None:
        """Send a write for a record beside the real one, whether or not that exists."""
        self._call("create_scratch", self._timeout, suffix=suffix, data=os.urandom(16).hex())

    def delete_scratch(self, suffix: str) -> None:
        self._call("delete_scratch", self._timeout, suffix=suffix)

    def start(self) -> None:
        """Start the child now, so that the next call takes only the storage's time."""
        self._call("start", self._timeout)

    def close(self) -> None:
        """End the child, without waiting. A call in progress ends it when it returns."""
        self._is_closed = True
        if not self._lock.locked():
            self._kill()

    def _call(self, operation: str, seconds: float, **arguments: str) -> Any:  # noqa: ANN401 - JSON
        limit = PROBE_SECONDS if operation == "probe" else seconds + _GRACE_SECONDS
        if not self._lock.acquire(timeout=limit):
            raise WitnessError("the storage has not responded to an earlier request")
        response = None
        try:
            if self._is_closed:
                raise WitnessError("the connection to the storage is closed")
            child = self._running_child()
            started_at = time.monotonic()
            child.send(_line({"operation": operation, "seconds": seconds, **arguments}))
            response = _receive(child, limit)
            self.last_seconds = time.monotonic() - started_at
        finally:
            if response is None or self._is_closed:  # the next call must not get a late response
                self._kill()
            self._lock.release()
        if "error" in response:
            raise (UnsafeStorageError if response["is_unsafe"] else WitnessError)(response["error"])
        return response["result"]

    def _running_child(self) -> ChildProcess:
        if self._child is not None and not self._child.wait_for_exit(0):
            return self._child
        self._kill()
        for child in list(_killed):
            if child.wait_for_exit(0):
                _killed.pop(child, None)
        alive = [child for child, location in _killed.items() if location == self.location]
        if len(alive) >= MAX_BLOCKED_PROCESSES and not alive[-1].wait_for_exit(_GRACE_SECONDS):
            raise WitnessError("the storage does not respond; check the mount")
        try:
            worker = Path(__file__).with_name("worker.py")
            self._child = ChildProcess(worker, _line(self._settings), is_urgent=True)
        except OSError as error:
            raise WitnessError(f"cannot start a process: {error.strerror or error}") from None
        _receive(self._child, START_SECONDS)
        return self._child

    def _kill(self) -> None:
        if self._child is not None:
            self._child.terminate(signal.SIGKILL)
            _killed[self._child] = self.location
            self._child = None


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


def probe(store: WitnessStore) -> None:
    """Raise UnsafeStorageError if the storage ignores or races conditional writes."""
    store.probe()


def _line(value: object) -> bytes:
    return json.dumps(value).encode() + b"\n"


def _receive(child: ChildProcess, seconds: float) -> dict[str, Any]:
    output = ""
    try:
        for line in child.lines(seconds):
            if line.startswith(b"{"):
                response: dict[str, Any] = json.loads(line)
                return response
            output = line.decode(errors="replace").strip() or output  # such as a traceback
    except gevent.Timeout as timeout:
        if timeout.seconds != seconds:  # the caller's own
            raise
        raise WitnessError(f"the storage did not respond within {seconds:g} s") from None
    raise WitnessError(f"the process that accesses the storage exited: {output or 'it was killed'}")
