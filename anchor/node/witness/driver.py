"""Performs the Raft core's requests to the witness, each on a greenlet of its own."""

from __future__ import annotations

import logging
import time
from collections import deque
from contextlib import suppress
from functools import partial
from hashlib import sha256
from pathlib import Path
from typing import TYPE_CHECKING

from gevent.event import Event
from gevent.pool import Pool

from anchor.conventions.quorum import MAX_WITNESS_LATENCY_SECONDS
from anchor.node.witness.stores.interface import UnsafeStorageError, WitnessError
from anchor.node.witness.stores.store import open_store
from anchor.raft import WitnessState

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.dependencies import NodeDependencies
    from anchor.node.witness.stores.interface import Stored
    from anchor.node.witness.stores.store import WitnessStore
    from anchor.node.work_loop import WorkLoop
    from anchor.raft import Raft, WitnessRequest

_log = logging.getLogger("anchor.node")

# The core has one request at a time, but it gives up on a request sooner than a store may.
MAX_REQUESTS = 16


class WitnessDriver:
    """Passes each response to the core, and then calls ``on_response``."""

    def __init__(self, loop: WorkLoop, stores: StoreSlot, on_response: Callable[[], None]) -> None:
        self._loop = loop
        self._raft = loop.replica.raft
        self._stores = stores
        self._on_response = on_response
        self._requests = Pool(MAX_REQUESTS)
        self._read_seconds: deque[float] = deque(maxlen=3)
        self._location = ""  # that those reads went to

    @property
    def latency_seconds(self) -> float | None:
        """The fastest of the last reads; None until there are two. One may be slow by chance."""
        return round(min(self._read_seconds), 3) if len(self._read_seconds) > 1 else None

    def read(self, location: str) -> Stored | None:
        """Read the record and measure that. Blocks this greenlet, and raises WitnessError."""
        store = self._stores.at(location)
        stored = store.read()
        if location != self._location:
            self._location = location
            self._read_seconds.clear()
        self._read_seconds.append(store.last_seconds)
        return stored

    def access(self, request: WitnessRequest) -> None:
        """Start a request. Never switches greenlets. The core times out one that is dropped."""
        if not self._requests.full() and not self._loop.is_stopping:
            self._requests.spawn(self._loop.guard, partial(self._perform, request))

    def stop(self) -> None:
        """Abandon the running requests. A swap may still take effect, which is harmless."""
        self._requests.kill(block=False)

    def _perform(self, request: WitnessRequest) -> None:
        try:
            respond = self._call_store(request)
        except Exception as error:  # noqa: BLE001 - no failure of the witness may stop the node
            if not isinstance(error, WitnessError):
                _log.debug("unexpected error from the witness's storage", exc_info=True)
            reason = str(error) or type(error).__name__
            respond = partial(self._raft.witness.on_error, request.number, reason)
        if self._loop.is_dead or self._loop.is_stopping:
            return
        self._loop.advance_clock()
        respond()
        self._loop.step()
        self._on_response()

    def _call_store(self, request: WitnessRequest) -> Callable[[], None]:
        """Block until the store responds, and return the call that tells the core."""
        location, core = request.witness.location, self._raft.witness
        if self._loop.is_dead:  # a swap must not replace the record that has stopped this node
            raise WitnessError("the node is stopping")
        if request.data is not None:
            store = self._stores.at(location)
            return partial(core.on_swapped, request.number, store.swap(request.tag, request.data))
        if (stored := self.read(location)) is None:
            return partial(core.on_read, request.number, None, "")
        return partial(core.on_read, request.number, stored.data, stored.tag)


IDLE_SECONDS = 35.0  # longer than the interval of the core's reads, and than a change


class StoreSlot:
    """Keeps the last store open between calls, because opening a store starts a process."""

    def __init__(self, deps: NodeDependencies) -> None:
        self._deps = deps
        self._data_paths = {deps.directory.path.absolute(), deps.directory.path.resolve()}
        self._store: WitnessStore | None = None
        self._used_at = 0.0

    def at(self, location: str) -> WitnessStore:
        """Return the store of a location, which may come from a client. Raises WitnessError."""
        if self._store is None or self._store.location != location:
            store = open_store(
                location, self._deps.witness_credentials, self._deps.directory.identity.cluster_id
            )
            # The location is not resolved, because that would block on a hung mount.
            if any(map(Path(store.location).is_relative_to, self._data_paths)):
                raise UnsafeStorageError("it is inside the node's data directory")
            self.close()
            self._store = store
        self._used_at = time.monotonic()
        return self._store

    def close_if_idle(self) -> None:
        """Close a store that is no longer used."""
        if time.monotonic() - self._used_at > IDLE_SECONDS:
            self.close()

    def close(self) -> None:
        """Close the store, without waiting."""
        if self._store is not None:
            self._store.close()
            self._store = None


INTERVAL_SECONDS = 300.0
RECHECK_SECONDS = 10.0  # after the record becomes readable, and while writes fail or are slow
REUSE_SECONDS = 0.5  # limits the writes that callers can cause
WAIT_SECONDS = 2.5  # a report does not wait longer for slow storage
ATTEMPTS = 2  # one may fail or be slow by chance


class WriteCheck:
    """Checks that the witness's storage accepts writes, and accepts them quickly.

    A healthy cluster only reads the record, so read-only credentials or slow writes would otherwise
    show first during a failover. The check writes a scratch record, through a store of its own.

    It keeps the result for the current witness. Start ``run`` in its own greenlet.
    """

    def __init__(self, raft: Raft, stores: StoreSlot) -> None:
        self._raft = raft
        self._stores = stores
        self._suffix = f".probe-{sha256(raft.id.encode()).hexdigest()[:16]}"
        self._requested, self._finished = Event(), Event()
        self._finished_at = 0.0
        self._started_at: float | None = None  # of the writes in progress
        self._due_at = time.monotonic() + RECHECK_SECONDS
        self.seconds = 0.0  # the latency of a write
        self.error = ""  # why writes fail

    @property
    def unfinished_seconds(self) -> float:
        """The least average latency of the writes in progress, or 0."""
        return 0.0 if self._started_at is None else (time.monotonic() - self._started_at) / ATTEMPTS

    def poll(self) -> None:
        """Start a check that is due. An outage or another witness makes the result obsolete."""
        if self._raft.witness.state is not WitnessState.OK:
            self.error, self.seconds = "", 0.0
            self._due_at = time.monotonic() + RECHECK_SECONDS
        elif time.monotonic() >= self._due_at:
            self._requested.set()

    def refresh(self) -> None:
        """Check now. Blocks this greenlet for a limited time."""
        if time.monotonic() - self._finished_at >= REUSE_SECONDS:
            self._finished.clear()
            self._requested.set()
            self._finished.wait(WAIT_SECONDS)

    def run(self) -> None:
        """Perform the requested checks, while the record can be read."""
        while self._requested.wait():
            witness, has_passed = self._raft.configuration.witness, False
            if witness is not None and self._raft.witness.state is WitnessState.OK:
                with suppress(WitnessError):  # the core reports storage that cannot be read
                    has_passed = self._check(self._stores.at(witness.location))
            if has_passed:
                self._stores.close()
            self._started_at, self._finished_at = None, time.monotonic()
            self._due_at = self._finished_at + (INTERVAL_SECONDS if has_passed else RECHECK_SECONDS)
            self._requested.clear()
            self._finished.set()

    def _check(self, store: WitnessStore) -> bool:
        """Record the result, and return whether a write was accepted quickly."""
        error, seconds, has_passed = "", 0.0, False
        for _ in range(ATTEMPTS):
            error, seconds = self._write(store)
            if has_passed := not error and seconds <= MAX_WITNESS_LATENCY_SECONDS:
                break
        self.error, self.seconds = error, seconds
        return has_passed

    def _write(self, store: WitnessStore) -> tuple[str, float]:
        """Return the error of one write, or its latency."""
        tag = store.read_scratch(self._suffix)
        self._started_at = self._started_at or time.monotonic()
        try:
            if not store.write_scratch(self._suffix, tag):
                raise WitnessError("the storage reported a conflict")  # noqa: TRY301 - same message
        except WitnessError as error:
            return f"a test write failed: {error}", 0.0
        else:
            return "", store.last_seconds
        finally:
            with suppress(WitnessError):  # a failover deletes nothing
                store.delete_scratch(self._suffix)
