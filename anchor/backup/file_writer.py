"""Reads a consistent backup from a state that keeps changing."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from anchor.backup.file_format import BackupHeader, encode_backup
from anchor.fsm import records_without_history
from anchor.fsm.encoding import records
from anchor.raft import Configuration
from anchor.storage.errors import StorageError
from anchor.storage.state.view import StateView

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.fsm import StateStore
    from anchor.storage.log.stable import Identity
    from anchor.storage.state.database import RocksState


def backup_header(
    store: StateStore, identity: Identity, created: str, version: str
) -> BackupHeader:
    """Return the header for a backup of this state. It reads only two records."""
    applied = records.applied_or_initial(store.get(records.APPLIED_KEY))
    configuration_index, configuration = 0, Configuration()
    if (record := store.get(records.CONFIGURATION_KEY)) is not None:
        configuration_index, payload = records.decode_configuration(record)
        configuration = Configuration.decode(payload)
    return BackupHeader(
        cluster_id=identity.cluster_id,
        node_id=identity.node_id,
        last_included_index=applied.last_index,
        last_included_term=applied.last_term,
        configuration=configuration,
        configuration_index=configuration_index,
        digest=applied.digest.hex(),
        created=created,
        version=version,
        revision=applied.revision,
        compacted=applied.compacted,
    )


class Backup:
    """One backup of a state, read in chunks. ``header`` describes it.

    Creating it takes µs to ms, so the event loop may do it. ``read`` blocks for 1 to 2 ms, mostly
    holding the GIL; call it from one thread at a time.
    """

    def __init__(
        self,
        state: RocksState,
        identity: Identity,
        *,
        created: str,
        version: str,
        requires_tls: bool,
    ) -> None:
        self._view = StateView(state)
        header = backup_header(self._view, identity, created, version)
        self.header = replace(header, requires_tls=requires_tls)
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
