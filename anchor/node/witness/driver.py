"""Performs the Raft core's requests to the witness, each on a greenlet of its own."""

from __future__ import annotations

import logging
import time
from collections import deque
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from gevent.pool import Pool

from anchor.node.witness.stores import UnsafeStorageError, WitnessError, open_store

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.dependencies import NodeDependencies
    from anchor.node.witness.stores import Stored, WitnessStore
    from anchor.node.work_loop import WorkLoop
    from anchor.raft import WitnessRequest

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


# --------------------------------------------------------------------- slot
# Keeps one store open between calls, because opening a store starts a process.

IDLE_SECONDS = 35.0  # longer than the interval of the core's reads, and than a change


class StoreSlot:
    """The store of the location that was used last."""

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
