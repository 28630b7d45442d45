"""The load on a data directory, as :mod:`anchor.replica.back_pressure` needs it."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from anchor.storage import DataDirectory


class DirectoryLoad:
    """The ``StorageLoad`` of the log and of whichever state is live."""

    def __init__(self, directory: DataDirectory) -> None:
        self._directory = directory

    def backlog(self) -> float:
        """Return the larger backlog of the two databases. Raises StorageError."""
        return max(self._directory.log.backlog(), self._directory.state.backlog())

    def replaced_bytes(self, key: bytes) -> int:
        """Return the size of the key's value if it is known to be large, otherwise 0."""
        return self._directory.state.large_records.size_of(key)
