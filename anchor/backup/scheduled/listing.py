"""The backups of one cluster in a location, and which of them have expired.

:mod:`anchor.backup.locations.backups` defines their names. Files with any other name are left
alone, except for three hidden ones: ``.<name>.<number>.part`` exists while a backup is being
written, and the marker ``.<name>.then`` until the post-backup command has succeeded. Where it
cannot be deleted, it gets a content instead. The empty ``.<name>.<fingerprint>.recipients`` shows
for whom a backup is encrypted.

A wrong clock can date a backup in the future. Such a backup is older than the next one to be
made, whatever its name says, so it is deleted first. It does not count as the newest backup, not
even after its date has come: a series of them would otherwise suspend the schedule. Among the
backups that have a log index, that decides the order of deletion, and the date only breaks ties.

File access here blocks without a timeout.
"""

from __future__ import annotations

import errno
import os
import re
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import chain
from typing import TYPE_CHECKING

from anchor.backup.locations import StoredObject
from anchor.backup.locations.backups import (
    NewestBackups,
    backups_in,
    newest_backups_in,
    parse_backup_name,
    short_id,
)
from anchor.backup.locations.directory import DirectoryLocation
from anchor.backup.timelines import cluster_of
from anchor.system import mounts

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from anchor.backup.locations import Location
    from anchor.backup.locations.backups import Position
    from anchor.backup.locations.s3 import S3Location


ABANDONED_SECONDS = 86_400.0  # another node's partial file is deleted after this long unchanged
MAX_DELETIONS = 100

_PREFIXES = ".anchor-", "anchor-"
_HIDDEN = re.compile(r"\.(?P<backup>.+)\.(then|\d+\.part|(?P<keys>\w+)\.recipients)")


@dataclass(frozen=True, slots=True)
class BackupFile:
    """A backup file. ``started_at`` and ``modified_at`` are Unix times."""

    name: str
    started_at: float
    modified_at: float  # by the file server's clock
    node_id: str
    size_bytes: int
    command_pending: bool
    position: Position | None = None
    recipients: str | None = ""  # their fingerprint; None if it is encrypted for unknown ones


@dataclass(frozen=True, slots=True)
class BackupListing:
    """This cluster's files in the directory. ``files`` are the finished backups, oldest first."""

    files: tuple[BackupFile, ...] = ()
    in_progress: tuple[BackupFile, ...] = ()  # partial files that other nodes may still be writing
    leftovers: tuple[str, ...] = ()  # names of files left behind by a crash
    newest_backups: NewestBackups = NewestBackups()  # noqa: RUF009 - immutable; of all the cluster's timelines
    other_clusters: frozenset[str] = frozenset()  # the short IDs of those that have backups here
    misdated: frozenset[str] = frozenset()  # of ``files``: seen with a date in the future
    other_timelines: frozenset[str] = frozenset()  # of any cluster, if they have backups here

    def with_misdated(self, earlier: BackupListing, latest: float) -> BackupListing:
        """Mark the backups that are dated after ``latest``, or that ``earlier`` has marked."""
        names = (f.name for f in self.files if f.started_at > latest or f.name in earlier.misdated)
        return replace(self, misdated=frozenset(names))

    def newest(self, now: float) -> BackupFile | None:
        """Return the newest backup, ignoring those that are dated in the future."""
        files = (file for file in reversed(self.files) if file.name not in self.misdated)
        return next((file for file in files if file.started_at <= now), None)

    def includes(self, index: int) -> bool:
        """Return whether a backup is known to include this log entry."""
        return any(file.position and file.position.index >= index for file in self.files)

    def is_shared(self, node_id: str) -> bool:
        """Return whether the directory holds backups of other nodes."""
        return any(file.node_id != node_id for file in self.files)

    def expired_names(self, keep: int) -> tuple[str, ...]:
        """Return the names to delete after the next backup so that ``keep`` backups remain.

        At most ``MAX_DELETIONS`` backups are returned.
        """
        by_age = sorted(self.files, key=lambda file: file.name not in self.misdated)
        indexes = {file: file.position.index for file in by_age if file.position}
        by_index = iter(sorted(indexes, key=indexes.__getitem__))
        by_age = [next(by_index) if file.position else file for file in by_age]
        files = by_age[: max(0, len(self.files) + 1 - keep)][:MAX_DELETIONS]
        markers = [marker_name(file.name) for file in files if file.command_pending]
        records = [recipients_name(file.name, file.recipients) for file in files if file.recipients]
        return (*markers, *(file.name for file in files), *records)


def marker_name(name: str) -> str:
    """Return the name of the marker file for a backup whose command has not succeeded yet."""
    return f".{name}.then"


def recipients_name(name: str, fingerprint: str) -> str:
    """Return the name of the file that records the recipients of a backup."""
    return f".{name}.{fingerprint}.recipients"


def list_backups(directory: Path, timeline: str, node_id: str, now: float) -> BackupListing:
    """List this cluster's files. Raises OSError if the directory cannot take backups."""
    mounts.check_mounted(directory)
    names = {path.name for path in directory.iterdir()}
    if os.statvfs(directory).f_flag & os.ST_RDONLY:
        raise OSError(errno.EROFS, "the file system is read-only", str(directory))
    if not os.access(directory, os.W_OK | os.X_OK):
        raise PermissionError(errno.EACCES, "this user has no write permission", str(directory))
    objects = []
    for name in names:
        if name.startswith(_PREFIXES):
            with suppress(FileNotFoundError):  # deleted by another node
                status = (directory / name).stat()
                objects.append(StoredObject(name, status.st_size, status.st_mtime))
    return build_listing(objects, timeline, node_id, now, DirectoryLocation(directory))


def list_objects(location: S3Location) -> list[StoredObject]:
    """Return the backups and hidden files in S3, with one request. Raises LocationError.

    Hidden names sort first, so a backup that is finished meanwhile is not missed.
    """
    objects = location.top_level(*_PREFIXES)
    return [*(chain.from_iterable(map(location.list, _PREFIXES)) if objects is None else objects)]


def build_listing(
    objects: Iterable[StoredObject],
    timeline: str,
    node_id: str,
    now: float,
    location: Location | None = None,
) -> BackupListing:
    """Classify one timeline's objects as the node ``node_id`` sees them at Unix time ``now``."""
    by_name = {each.name: each for each in objects}
    files, in_progress, leftovers = [], [], []
    recipients: dict[str, str | None] = {}
    for name, stored in sorted(by_name.items()):  # the hidden names sort first
        hidden = _HIDDEN.fullmatch(name)
        backup = parse_backup_name(hidden["backup"] if hidden else name)
        if backup is None or backup.cluster != short_id(timeline):
            continue
        if hidden and hidden["keys"]:  # two attempts within a second may have the same name
            recipients[backup.name] = None if backup.name in recipients else hidden["keys"]
        marker = by_name.get(marker_name(name))
        file = BackupFile(
            name,
            backup.started_at,
            modified_at=stored.modified_at,
            node_id=backup.node_id,
            size_bytes=stored.size_bytes,
            command_pending=marker is not None and not marker.size_bytes,
            position=backup.position,
            recipients=recipients.get(name) if backup.is_encrypted else "",
        )
        if hidden is None:
            files.append(file)
        elif backup.name not in by_name or name.endswith(".part"):
            if file.node_id == node_id or file.modified_at < now - ABANDONED_SECONDS:
                leftovers.append(name)
            elif name.endswith(".part"):
                in_progress.append(file)
    files.sort(key=lambda file: (file.started_at, file.position.index if file.position else 0))
    cluster_id = cluster_of(timeline)
    timelines = frozenset(each.cluster for each in backups_in(by_name.values()))
    return BackupListing(
        tuple(files),
        tuple(in_progress),
        tuple(leftovers[:MAX_DELETIONS]),
        newest_backups_in(location, by_name.values(), cluster_id),
        frozenset(map(cluster_of, timelines)) - {short_id(cluster_id)},
        other_timelines=timelines - {short_id(timeline)},
    )
