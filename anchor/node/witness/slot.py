"""Keeps one store open between calls, because opening a store starts a process."""

from __future__ import annotations

import time
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.node.witness.stores import UnsafeStorageError, open_store

if TYPE_CHECKING:
    from anchor.node.dependencies import NodeDependencies
    from anchor.node.witness.stores import WitnessStore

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
