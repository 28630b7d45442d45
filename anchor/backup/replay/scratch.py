"""A past state in a temporary database, which only its owner can read.

The directory is in ``TMPDIR``. It is locked while in use, so that a later run can recognize and
delete the directory of a process that was killed.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import tempfile
from collections import deque
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.backup.file_format import BackupError
from anchor.backup.replay.catalog import RestorePoint, point_of
from anchor.fsm import FsmError, LiveKeys
from anchor.fsm.replay import ReplayMachine, set_compacted
from anchor.storage.errors import DiskFullError, StorageError, translate_os
from anchor.storage.hard_links import TableLinker
from anchor.storage.state.database import BulkState, RocksState
from anchor.system.file_status import exists

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.backup.file_format import BackupReader
    from anchor.backup.locations.backups import FullBackup

PREFIX = "anchor-replay-"
_STATE = "state"


class ScratchState:
    """The state of a backup, which ``machine`` advances. ``store`` is current between its calls."""

    def __init__(
        self, store: RocksState, backup: FullBackup, reader: BackupReader, *, keeps_history: bool
    ) -> None:
        """Load the backup into the empty store. Raises BackupError."""
        self.store = store
        self.backup = backup
        self.header = header = reader.header
        for batch in reader.batches():
            store.write(dict(batch))
        try:
            if header.compacted:
                set_compacted(store, header.compacted)
            self.machine = machine = ReplayMachine(store, keeps_history=keeps_history)
        except FsmError as error:
            problem = f"this version cannot read its state: {error}"
            raise BackupError(f"{backup.name}: {problem}") from None
        position = machine.applied_index, machine.applied_term, machine.digest.hex()
        if position != (header.last_included_index, header.last_included_term, header.digest):
            raise BackupError(f"{backup.name}: its state does not match its header")
        self.first_revision = machine.revision

    @property
    def point(self) -> RestorePoint:
        """The current position, with the time of the last change or else that of the backup."""
        machine = self.machine
        time_ms = point_of(self.backup).time_ms
        if machine.revision != self.first_revision and machine.time_us:
            time_ms = -(-machine.time_us // 1000)
        revision = None if self.backup.position is None else machine.revision
        return RestorePoint(machine.applied_index, revision, time_ms)

    def view(self) -> LiveKeys:
        """Return the records, without the keys of ended sessions."""
        return LiveKeys(self.store, self.machine.revocations)

    @contextmanager
    def copy(self) -> Iterator[ReplayMachine]:
        """Yield a machine that continues from this state without changing it."""
        path = self.store.path.with_name("copy")
        self.store.flush()
        self.store.checkpoint(path, TableLinker(lambda: shutil.disk_usage(path).free, deque()))
        try:
            with closing(RocksState(path)) as store:
                yield ReplayMachine(store)
        finally:
            shutil.rmtree(path)


@contextmanager
def scratch_store(protocol_version: int) -> Iterator[RocksState]:
    """Yield an empty database, and delete it afterwards."""
    with ExitStack() as resources:
        try:
            parent = Path(tempfile.gettempdir())
            _remove_abandoned(parent)
            directory = Path(tempfile.mkdtemp(prefix=PREFIX, dir=parent))
            resources.callback(shutil.rmtree, directory, ignore_errors=True)
            resources.enter_context(_locked(directory))
        except OSError as error:
            reason = translate_os(error, Path("TMPDIR"))
            raise StorageError(f"{reason}; a replay needs a temporary directory") from None
        store = BulkState(directory / _STATE, protocol_version)
        resources.callback(_close, store)
        try:
            yield store
        except DiskFullError as error:
            if not str(error).startswith(str(directory)):
                raise
            raise DiskFullError(
                f"{parent}: no space left for the replay; set TMPDIR to a larger disk"
            ) from None


def _close(store: RocksState) -> None:
    with suppress(StorageError):  # its last flush is of no use
        store.close()


@contextmanager
def _locked(directory: Path) -> Iterator[bool]:
    """Try to lock a directory, and yield whether that worked."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            yield False
        else:
            yield True
    finally:
        os.close(descriptor)


def _remove_abandoned(parent: Path) -> None:
    for directory in parent.glob(f"{PREFIX}*"):  # best effort: it may be write-only
        with suppress(OSError):
            # Its owner creates the database only after locking it.
            if directory.lstat().st_uid == os.getuid() and exists(directory / _STATE):
                with _locked(directory) as is_abandoned:
                    if is_abandoned:
                        shutil.rmtree(directory)
