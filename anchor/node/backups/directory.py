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
from dataclasses import replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from anchor.frozen import frozen

if TYPE_CHECKING:
    from pathlib import Path

CLUSTER_LETTERS = 8
ABANDONED_SECONDS = 86_400.0  # another node's partial file is deleted after this long unchanged
REMOVED_AT_ONCE = 100

_TIME = "%Y%m%dT%H%M%SZ"
_NAME = re.compile(
    r"anchor-(?P<cluster>\w+)-(?P<time>\d{8}T\d{6}Z)-(?P<node>[A-Za-z0-9._-]+)\.backup"
)
_UNFINISHED = re.compile(rf"\.(?P<backup>{_NAME.pattern})\.(then|\d+\.part)")


@frozen
class BackupFile:
    """A backup file. ``started_at`` and ``modified_at`` are Unix times."""

    path: Path
    made_at: float
    written_at: float  # by the file server's clock
    node_id: str
    size_bytes: int
    awaits_command: bool


@frozen
class Contents:
    """This cluster's files in the directory. ``files`` are the finished backups, oldest first."""

    files: tuple[BackupFile, ...] = ()
    begun: tuple[BackupFile, ...] = ()  # partial files that other nodes may still be writing
    unfinished: tuple[str, ...] = ()  # names of files left behind by a crash
    misdated: frozenset[Path] = frozenset()  # of ``files``: seen with a date in the future

    def with_misdated(self, earlier: Contents, latest: float) -> Contents:
        """Mark the backups that are dated after ``latest``, or that ``earlier`` has marked."""
        paths = (f.path for f in self.files if f.made_at > latest or f.path in earlier.misdated)
        return replace(self, misdated=frozenset(paths))

    def newest(self, now: float) -> BackupFile | None:
        """Return the newest backup, ignoring those that are dated in the future."""
        files = (file for file in reversed(self.files) if file.path not in self.misdated)
        return next((file for file in files if file.made_at <= now), None)

    def is_shared(self, node_id: str) -> bool:
        """Return whether the directory holds backups of other nodes."""
        return any(file.node_id != node_id for file in self.files)

    def superfluous(self, kept: int) -> tuple[str, ...]:
        """Return the names to delete after the next backup so that ``keep`` backups remain.

        At most ``MAX_DELETIONS`` backups are returned.
        """
        by_age = sorted(self.files, key=lambda file: file.path not in self.misdated)
        files = by_age[: max(0, len(self.files) + 1 - kept)][:REMOVED_AT_ONCE]
        marks = [mark_of(file.path.name) for file in files if file.awaits_command]
        return (*marks, *(file.path.name for file in files))


def name_of(cluster_id: str, node_id: str, made_at: datetime) -> str:
    """Return the file name of a backup."""
    return f"anchor-{cluster_id[:CLUSTER_LETTERS]}-{made_at.strftime(_TIME)}-{node_id}.backup"


def mark_of(name: str) -> str:
    """Return the name of the marker file for a backup whose command has not succeeded yet."""
    return f".{name}.then"


def look_into(folder: Path, cluster_id: str, node_id: str, now: float) -> Contents:
    """List this cluster's files. Raises OSError if the directory is unreadable or read-only."""
    names = {path.name for path in folder.iterdir()}
    if os.statvfs(folder).f_flag & os.ST_RDONLY:
        raise OSError(errno.EROFS, "the file system is read-only", str(folder))
    if not os.access(folder, os.W_OK | os.X_OK):
        raise PermissionError(errno.EACCES, "this user has no write permission", str(folder))
    files, begun, unfinished = [], [], []
    for name in sorted(names):
        found = _NAME.fullmatch(name) or _UNFINISHED.fullmatch(name)
        if found is None or found["cluster"] != cluster_id[:CLUSTER_LETTERS]:
            continue
        try:
            made_at = datetime.strptime(found["time"], _TIME).replace(tzinfo=UTC).timestamp()
            status = (folder / name).stat()
        except (FileNotFoundError, ValueError):  # deleted by another node, or an invalid date
            continue
        file = BackupFile(
            folder / name,
            made_at,
            written_at=status.st_mtime,
            node_id=found["node"],
            size_bytes=status.st_size,
            awaits_command=mark_of(name) in names,
        )
        if found.re is _NAME:
            files.append(file)
        elif found["backup"] not in names:
            if file.node_id == node_id or file.written_at < now - ABANDONED_SECONDS:
                unfinished.append(name)
            elif name.endswith(".part"):
                begun.append(file)
    return Contents(tuple(files), tuple(begun), tuple(unfinished[:REMOVED_AT_ONCE]))
