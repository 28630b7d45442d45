"""The backup directory: file names, listing and retention.

``anchor-<cluster>-<time>-<node>.backup`` is a finished backup. A file gets this name only after it
has been verified and synced. Names sort by time. ``<cluster>`` is a prefix of the cluster id, so
two clusters can share a directory. Files with any other name are left alone.

The marker ``.<name>.then`` exists until the post-backup command has succeeded.

A wrong clock can date a backup in the future. Such a backup is older than the next one to be made,
whatever its name says, so it is deleted first. It does not count as the newest backup, not even
after its date has come: a series of them would otherwise suspend the schedule.

File access here blocks without a timeout.
"""

from __future__ import annotations

import errno
import os
import re
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pathlib import Path

CLUSTER_PREFIX_LENGTH = 8
ABANDONED_SECONDS = 86_400.0  # another node's partial file is deleted after this long unchanged
MAX_DELETIONS = 100

_TIME_FORMAT = "%Y%m%dT%H%M%SZ"
_NAME = re.compile(
    r"anchor-(?P<cluster>\w+)-(?P<time>\d{8}T\d{6}Z)-(?P<node>[A-Za-z0-9._-]+)\.backup"
)
_UNFINISHED = re.compile(rf"\.(?P<backup>{_NAME.pattern})\.(then|\d+\.part)")


@dataclass(frozen=True, slots=True)
class BackupFile:
    """A backup file. ``started_at`` and ``modified_at`` are Unix times."""

    path: Path
    started_at: float
    modified_at: float  # by the file server's clock
    node_id: str
    size_bytes: int
    command_pending: bool


@dataclass(frozen=True, slots=True)
class BackupListing:
    """This cluster's files in the directory. ``files`` are the finished backups, oldest first."""

    files: tuple[BackupFile, ...] = ()
    in_progress: tuple[BackupFile, ...] = ()  # partial files that other nodes may still be writing
    leftovers: tuple[str, ...] = ()  # names of files left behind by a crash
    misdated: frozenset[Path] = frozenset()  # of ``files``: seen with a date in the future

    def with_misdated(self, earlier: BackupListing, latest: float) -> BackupListing:
        """Mark the backups that are dated after ``latest``, or that ``earlier`` has marked."""
        paths = (f.path for f in self.files if f.started_at > latest or f.path in earlier.misdated)
        return replace(self, misdated=frozenset(paths))

    def newest(self, now: float) -> BackupFile | None:
        """Return the newest backup, ignoring those that are dated in the future."""
        files = (file for file in reversed(self.files) if file.path not in self.misdated)
        return next((file for file in files if file.started_at <= now), None)

    def is_shared(self, node_id: str) -> bool:
        """Return whether the directory holds backups of other nodes."""
        return any(file.node_id != node_id for file in self.files)

    def expired_names(self, keep: int) -> tuple[str, ...]:
        """Return the names to delete after the next backup so that ``keep`` backups remain.

        At most ``MAX_DELETIONS`` backups are returned.
        """
        by_age = sorted(self.files, key=lambda file: file.path not in self.misdated)
        files = by_age[: max(0, len(self.files) + 1 - keep)][:MAX_DELETIONS]
        markers = [marker_name(file.path.name) for file in files if file.command_pending]
        return (*markers, *(file.path.name for file in files))


def backup_name(cluster_id: str, node_id: str, started_at: datetime) -> str:
    """Return the file name of a backup."""
    cluster = cluster_id[:CLUSTER_PREFIX_LENGTH]
    return f"anchor-{cluster}-{started_at.strftime(_TIME_FORMAT)}-{node_id}.backup"


def marker_name(name: str) -> str:
    """Return the name of the marker file for a backup whose command has not succeeded yet."""
    return f".{name}.then"


def list_backups(directory: Path, cluster_id: str, node_id: str, now: float) -> BackupListing:
    """List this cluster's files. Raises OSError if the directory is unreadable or read-only."""
    names = {path.name for path in directory.iterdir()}
    if os.statvfs(directory).f_flag & os.ST_RDONLY:
        raise OSError(errno.EROFS, "the file system is read-only", str(directory))
    if not os.access(directory, os.W_OK | os.X_OK):
        raise PermissionError(errno.EACCES, "this user has no write permission", str(directory))
    files, in_progress, leftovers = [], [], []
    for name in sorted(names):
        parsed = _NAME.fullmatch(name) or _UNFINISHED.fullmatch(name)
        if parsed is None or parsed["cluster"] != cluster_id[:CLUSTER_PREFIX_LENGTH]:
            continue
        try:
            started_at = (
                datetime.strptime(parsed["time"], _TIME_FORMAT).replace(tzinfo=UTC).timestamp()
            )
            status = (directory / name).stat()
        except (FileNotFoundError, ValueError):  # deleted by another node, or an invalid date
            continue
        file = BackupFile(
            directory / name,
            started_at,
            modified_at=status.st_mtime,
            node_id=parsed["node"],
            size_bytes=status.st_size,
            command_pending=marker_name(name) in names,
        )
        if parsed.re is _NAME:
            files.append(file)
        elif parsed["backup"] not in names:
            if file.node_id == node_id or file.modified_at < now - ABANDONED_SECONDS:
                leftovers.append(name)
            elif name.endswith(".part"):
                in_progress.append(file)
    return BackupListing(tuple(files), tuple(in_progress), tuple(leftovers[:MAX_DELETIONS]))
