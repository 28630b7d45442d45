"""Notices when the location has lost its backups.

A mount point without its file system looks like a new, empty location. So each listing is compared
with the last one, which the data directory keeps. Retention never deletes the newest backup: the
location is the same if it has one of the known backups, or a newer one.

Otherwise the node warns until the backups are back or the operator confirms the change. If the path
now leads to another directory, the node also pauses its backups, which would go to the wrong disk.
A bucket or directory that was merely emptied gets new backups at once.
"""

from __future__ import annotations

import json
import math
import time
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

import gevent
from gevent.lock import Semaphore

from anchor.backup.locations.age import SUFFIX
from anchor.backup.locations.backups import NewestBackups
from anchor.storage.directory import BACKUP_LOCATION_FILE
from anchor.system.fsync import atomic_write

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from anchor.backup.scheduled.failures import BackupFailures
    from anchor.storage import DataDirectory

_ADVICE = "If that is intended, run 'backup confirm'"
_PAUSED = f"backups are paused, because it is another directory than before; mount it. {_ADVICE}"
_EMPTIED = f"new backups are made, but earlier points cannot be restored. {_ADVICE}"


class KnownLocation(NamedTuple):
    """The content of the file. ``is_replaced`` means that new backups took the place of these."""

    address: str = ""
    cluster_id: str = ""
    newest_backups: NewestBackups = NewestBackups()
    is_replaced: bool = False


def read_known_location(directory: Path) -> KnownLocation:
    """Return what a data directory has recorded, or nothing if it cannot be read."""
    try:
        address, cluster_id, (names, modified_at, inode), is_replaced = json.loads(
            (directory / BACKUP_LOCATION_FILE).read_bytes()
        )
        newest_backups = NewestBackups(tuple(map(str, names)), float(modified_at), int(inode))
    except OSError, TypeError, ValueError:
        return KnownLocation()
    return KnownLocation(str(address), str(cluster_id), newest_backups, bool(is_replaced))


class LocationMemory:
    """Reports a change as a failure of the step ``location``."""

    def __init__(
        self,
        directory: DataDirectory,
        address: str,
        failures: BackupFailures,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._directory = directory
        self._address = address
        self._failures = failures
        self._clock = clock
        self._known = self._saved = read_known_location(directory.path)
        self._saving = Semaphore()
        self._known_at = -math.inf
        self._misses = 0  # listings in a row that lacked the known backups
        self.is_paused = False  # if so, nothing may be written to the location

    @property
    def had_encrypted_backups(self) -> bool:
        """Whether one of the newest backups was encrypted when the location was last seen."""
        return any(name.endswith(SUFFIX) for name in self._known.newest_backups.names)

    def observe(self, newest_backups: NewestBackups, started_at: float) -> None:
        """Compare a listing that was started at this time of the clock. May block this greenlet."""
        if started_at < self._known_at:
            return
        empty = KnownLocation(self._address, self._directory.identity.cluster_id)
        known = self._known
        if (known.address, known.cluster_id) != (empty.address, empty.cluster_id):
            known = empty
        is_newer = (
            newest_backups.modified_at >= known.newest_backups.modified_at and not known.is_replaced
        )
        if is_newer or not set(newest_backups.names).isdisjoint(known.newest_backups.names):
            self._accept(
                empty._replace(newest_backups=newest_backups) if newest_backups.names else empty
            )
            return
        self._misses += 1
        # One listing can miss both the backup that is created and the one that is deleted.
        is_certain = self._misses > 1 or known.is_replaced
        self.is_paused = not is_certain or newest_backups.inode != known.newest_backups.inode
        if is_certain:
            reason = _PAUSED if self.is_paused else _EMPTIED
            self._failures.record_failure("location", reason)
            self._remember(known._replace(is_replaced=known.is_replaced or not self.is_paused))

    def confirm(self) -> bool:
        """Accept the location as it is now; return whether it had changed."""
        if has_changed := self._misses > 0:
            self._accept(KnownLocation())
        return has_changed

    def _accept(self, known: KnownLocation) -> None:
        self._misses, self.is_paused = 0, False
        self._failures.record_success("location")
        self._remember(known)

    def _remember(self, known: KnownLocation) -> None:
        if known != self._known:
            self._known, self._known_at = known, self._clock()
        with self._saving:
            if self._known != self._saved:
                gevent.get_hub().threadpool.apply(self._save, (self._known,))

    def _save(self, known: KnownLocation) -> None:
        with suppress(OSError):  # the next listing tries again
            with atomic_write(self._directory.path / BACKUP_LOCATION_FILE) as file:
                file.write(json.dumps(known).encode() + b"\n")
            self._saved = known
