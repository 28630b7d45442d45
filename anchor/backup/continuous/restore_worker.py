"""The process that restores one entry of a timeline, and compares the digest with the cluster's.

Without the key or without space, it checks only the chain, the format and the checksums.

It restores the newest full backup and the segments after it to ``restore-check`` in the data
directory, and gives up before it would take the reserve of free space.
"""

from __future__ import annotations

import os
import shutil
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.backup.locations import open_location
from anchor.backup.locations.backups import list_full_backups
from anchor.backup.replay.archive import Archive
from anchor.backup.replay.catalog import ArchiveError, index_of, recent_catalog
from anchor.backup.replay.downloads import RetryingLocation
from anchor.backup.replay.encrypted import KeylessCheck
from anchor.backup.replay.goals import Goal
from anchor.backup.replay.rebuild import obstacle, replayed
from anchor.backup.scheduled.task import ProgressReporter
from anchor.conventions.text import counted
from anchor.settings import S3_SCHEME
from anchor.storage.errors import DiskFullError, StorageError
from anchor.system import child_server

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
            return _check_checksums(archive, catalog, index, "the node has no key")
        try:
            _restore(archive, catalog, Goal(index), digest, spare_bytes)
        except DiskFullError:
            archive.on_read = lambda _: progress()
            return _check_checksums(archive, catalog, index, "the disk has no space for a restore")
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


def _check_checksums(archive: Archive, catalog: Catalog, index: int, reason: str) -> dict[str, str]:
    """Read the backup and the segments up to an entry. Raises ArchiveError."""
    backup, reached = catalog.bases[0], index_of(catalog.bases[0])
    keyless = KeylessCheck(archive, catalog.cluster, reached)
    if not backup.is_encrypted:
        with archive.open_backup(backup) as reader:
            reader.verify()
    elif not keyless.is_intact(backup.name):
        raise ArchiveError(archive.unusable[backup.name])

    def is_intact(name: SegmentName) -> bool:
        return keyless.is_intact(name) if name.is_encrypted else bool(archive.read_segment(name))

    while reached < index:  # as in a restore, a segment may replace a damaged one that it overlaps
        if (segment := next(filter(is_intact, catalog.segments_with(reached + 1)), None)) is None:
            raise ArchiveError(obstacle(archive, catalog, reached))
        reached = segment.last_index
    note = f"{_ONLY_CHECKSUMS} {reason}"
    if keyless.unrecorded:
        objects = counted(keyless.unrecorded, "object has", "objects have")
        note += f"; {objects} no recorded checksum, but a valid format"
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
