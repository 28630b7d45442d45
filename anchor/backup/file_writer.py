"""Reads a consistent backup from a state that keeps changing."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.backup.file_format import BackupHeader, encode_backup
from anchor.fsm import StateMachine, records_without_history
from anchor.raft import Configuration
from anchor.storage.errors import StorageError
from anchor.storage.state.view import StateView

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.storage.log.stable import Identity
    from anchor.storage.state.database import RocksState


def backup_header(
    machine: StateMachine, identity: Identity, created: str, version: str
) -> BackupHeader:
    """Return the header for a backup of this machine's state."""
    configuration = Configuration()
    if machine.configuration is not None:
        configuration = Configuration.decode(machine.configuration)
    return BackupHeader(
        cluster_id=identity.cluster_id,
        node_id=identity.node_id,
        last_included_index=machine.applied_index,
        last_included_term=machine.applied_term,
        configuration=configuration,
        configuration_index=machine.configuration_index,
        digest=machine.digest.hex(),
        created=created,
        version=version,
        revision=machine.revision,
        compacted=machine.compacted,
    )


class Backup:
    """One backup of a state, read in chunks. ``header`` describes it.

    Creating it takes µs to ms, so the event loop may do it. ``read`` blocks for 1 to 2 ms, mostly
    holding the GIL; call it from one thread at a time.
    """

    def __init__(
        self, state: RocksState, identity: Identity, *, created: str, version: str
    ) -> None:
        self._view = StateView(state)
        self.header = backup_header(StateMachine(self._view), identity, created, version)
        self._chunks: Iterator[bytes] | None = encode_backup(
            self.header, records_without_history(self._view)
        )

    def read(self) -> bytes:
        """Return the next chunk (about 64 KiB, or one record), or no bytes at the end."""
        if self._chunks is None:
            raise StorageError("the backup was aborted")
        return next(self._chunks, b"")

    def close(self) -> None:
        """Release the state. This is idempotent, but must not overlap a ``read``."""
        if self._chunks is not None:
            self._chunks = None  # its iterator also refers to the state
            self._view.close()
