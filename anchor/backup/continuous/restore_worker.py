"""The process that restores one entry of a timeline, and compares the digest with the cluster's.

Without the key or without space, it checks only the chain and the checksums.
"""

from __future__ import annotations

import os
import shutil
import tempfile
from hashlib import sha256
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.backup.locations import open_location
from anchor.backup.locations.backups import list_full_backups
from anchor.backup.replay.archive import Archive, RetryingLocation
from anchor.backup.replay.catalog import ArchiveError, index_of, recent_catalog
from anchor.backup.replay.rebuild import Goal, obstacle, replayed
from anchor.backup.scheduled.task import ProgressReporter
from anchor.backup.segment_writer import read_checksums
from anchor.settings import S3_SCHEME
from anchor.storage.errors import DiskFullError, StorageError
from anchor.system import child_server
from anchor.system.text import counted

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.backup.locations import Location
    from anchor.backup.replay.catalog import Catalog
    from anchor.backup.segments import SegmentName

_ONLY_CHECKSUMS = "only the chain and the checksums were checked, because"


def check(  # noqa: PLR0913, PLR0917 - the fields of the request
    location: Location,
    timeline: str,
    index: int,
    digest: str,
    spare_bytes: Callable[[], int],
    progress: Callable[[], None],
) -> dict[str, str]:
    """Return the ``method`` with a ``note``, or the ``failure``; nothing if it must be repeated."""
    backups: list[int] = []
    direct = location
    if str(direct).startswith(S3_SCHEME):
        location = RetryingLocation(direct, lambda _: progress())
    try:
        backups = _backup_indexes(location, timeline)
        if backups and min(backups) > index:
            return {}
        catalog = recent_catalog(location, timeline, index)
        archive = Archive(direct, catalogs=[catalog], on_read=lambda _: progress())
        chain = _chain(catalog, index)
        if catalog.bases[0].is_encrypted or any(name.is_encrypted for name in chain):
            return _check_checksums(archive, catalog, chain, "the node has no key")
        try:
            _restore(archive, catalog, Goal(index), digest, spare_bytes)
        except DiskFullError:
            archive.on_read = lambda _: progress()
            return _check_checksums(archive, catalog, chain, "the disk has no space for a restore")
    except StorageError as error:
        return {} if _is_overtaken(direct, timeline, backups) else {"failure": str(error)}
    return {"method": "restore", "note": ""}


def _backup_indexes(location: Location, timeline: str) -> list[int]:
    return [index_of(each) for each in list_full_backups(location, timeline) if each.position]


def _is_overtaken(location: Location, timeline: str, backups: list[int]) -> bool:
    """Return whether a new backup has arrived, whose retention may have deleted what was read."""
    try:
        return max([0, *_backup_indexes(location, timeline)]) > max([0, *backups]) > 0
    except StorageError:
        return False


def _chain(catalog: Catalog, index: int) -> list[SegmentName]:
    """Return the segments that lead from the backup to an entry. Raises ArchiveError."""
    if not catalog.bases:
        raise ArchiveError("there is no full backup to start from")
    chain, reached = [], index_of(catalog.bases[0])
    while reached < index:
        if not (following := catalog.segments_with(reached + 1)):
            raise ArchiveError(f"the segment with log entry {reached + 1} is missing")
        chain.append(following[0])
        reached = following[0].last_index
    return chain


def _restore(
    archive: Archive, catalog: Catalog, goal: Goal, digest: str, spare_bytes: Callable[[], int]
) -> None:
    """Raise ArchiveError unless the replay gives this digest, or DiskFullError to give up."""
    progress, read_bytes = archive.on_read, 0

    def check_space(size_bytes: int) -> None:
        nonlocal read_bytes
        read_bytes += size_bytes
        progress(size_bytes)
        # What was read may still be in memory, and a compaction writes it once more.
        if spare_bytes() < 2 * max(catalog.bases[0].size_bytes, min(read_bytes, 1 << 28)):
            raise DiskFullError("the restore would take the reserve")

    check_space(0)
    archive.on_read = check_space
    with replayed(archive, catalog, catalog.bases, goal) as state:
        if state is None:
            raise ArchiveError(archive.unusable[catalog.bases[0].name])
        if not goal.is_reached(state):
            raise ArchiveError(obstacle(archive, catalog, state.machine.applied_index))
        if state.machine.digest.hex() != digest:
            raise ArchiveError(f"entry {goal.entry_index} restores to another state than it had")


def _check_checksums(
    archive: Archive, catalog: Catalog, chain: list[SegmentName], reason: str
) -> dict[str, str]:
    """Read the backup and its segments. Raises ArchiveError."""
    backup, location = catalog.bases[0], archive.location
    if not backup.is_encrypted:
        with archive.open_backup(backup) as reader:
            reader.verify()
    for name in chain:
        if not name.is_encrypted and archive.read_segment(name) is None:
            raise ArchiveError(archive.unusable[name])
    encrypted = [backup.name] * backup.is_encrypted + [str(n) for n in chain if n.is_encrypted]
    checksums = read_checksums(location, catalog.cluster, index_of(backup)) if encrypted else {}
    for stored in filter(checksums.__contains__, encrypted):
        actual = sha256()
        for chunk in location.read(stored):
            actual.update(chunk)
            archive.on_read(len(chunk))
        if actual.hexdigest() != checksums[stored]:
            raise ArchiveError(f"{stored}: its checksum is wrong, so it was altered or truncated")
    note = f"{_ONLY_CHECKSUMS} {reason}"
    if unknown := len(set(encrypted) - checksums.keys()):
        note += f"; {counted(unknown, 'object has', 'objects have')} no recorded checksum"
    return {"method": "checksums", "note": note}


class Service:
    """The request of ``restore_check.py``. The restored state is written below ``scratch``."""

    def __init__(self, address: str, scratch: str) -> None:
        self._location = open_location(address)
        self._scratch = tempfile.tempdir = scratch
        Path(scratch).mkdir(mode=0o700, exist_ok=True)

    def check(self, timeline: str, index: int, digest: str, reserve_bytes: int) -> dict[str, str]:
        """Return the result of :func:`check`."""

        def spare_bytes() -> int:
            return shutil.disk_usage(self._scratch).free - reserve_bytes

        progress = ProgressReporter(child_server.report)
        return check(self._location, timeline, index, digest, spare_bytes, progress)


if __name__ == "__main__":
    os.umask(0o077)  # the restored state is as sensitive as the data directory
    child_server.volunteer_for_oom_killer()
    child_server.serve(Service, (OSError, StorageError))
