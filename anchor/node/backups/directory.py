"""The folder of backups: which are there, and what is ours to remove.

``anchor-<cluster>-<time>-<node>.backup`` is a whole one, checked and durable: nothing has that name
before it is. Names sort by time. Of the cluster there are the first letters of its id, so that two
clusters may have the same folder; what has any other name is not ours.

Beside it lies ``.<name>.then`` as long as the command that is to be run after it has not been.

A wrong clock can date a backup in the future. Such a backup is older than the next one to be made,
whatever its name says, so it is deleted first. It does not count as the newest backup, not even
after its date has come: a series of them would otherwise suspend the schedule.

All here blocks, for as long as the file system likes.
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
ABANDONED_SECONDS = 86_400.0  # what another node began, and has not gone on with for so long
REMOVED_AT_ONCE = 100

_TIME = "%Y%m%dT%H%M%SZ"
_NAME = re.compile(
    r"anchor-(?P<cluster>\w+)-(?P<time>\d{8}T\d{6}Z)-(?P<node>[A-Za-z0-9._-]+)\.backup"
)
_UNFINISHED = re.compile(rf"\.(?P<backup>{_NAME.pattern})\.(then|\d+\.part)")


@frozen
class BackupFile:
    """A backup: begun at ``made_at``, and last written to at ``written_at``, since 1970."""

    path: Path
    made_at: float
    written_at: float  # by the clock of whoever keeps the folder
    node_id: str
    size_bytes: int
    awaits_command: bool


@frozen
class Contents:
    """What is in the folder, of this cluster: whole backups from the oldest to the newest."""

    files: tuple[BackupFile, ...] = ()
    begun: tuple[BackupFile, ...] = ()  # by other nodes, which may still be at them
    unfinished: tuple[str, ...] = ()  # names of what a crash has left
    misdated: frozenset[Path] = frozenset()  # of ``files``: seen with a date in the future

    def with_misdated(self, earlier: Contents, latest: float) -> Contents:
        """Mark the backups that are dated after ``latest``, or that ``earlier`` has marked."""
        paths = (f.path for f in self.files if f.made_at > latest or f.path in earlier.misdated)
        return replace(self, misdated=frozenset(paths))

    def newest(self, now: float) -> BackupFile | None:
        """Give the newest; one that is yet to be made has been made by a clock that was wrong."""
        files = (file for file in reversed(self.files) if file.path not in self.misdated)
        return next((file for file in files if file.made_at <= now), None)

    def is_shared(self, node_id: str) -> bool:
        """Whether other nodes have put theirs here too."""
        return any(file.node_id != node_id for file in self.files)

    def superfluous(self, kept: int) -> tuple[str, ...]:
        """Name what goes once there is one more, so that ``kept`` are left; not all at once."""
        by_age = sorted(self.files, key=lambda file: file.path not in self.misdated)
        files = by_age[: max(0, len(self.files) + 1 - kept)][:REMOVED_AT_ONCE]
        marks = [mark_of(file.path.name) for file in files if file.awaits_command]
        return (*marks, *(file.path.name for file in files))


def name_of(cluster_id: str, node_id: str, made_at: datetime) -> str:
    """Name a backup."""
    return f"anchor-{cluster_id[:CLUSTER_LETTERS]}-{made_at.strftime(_TIME)}-{node_id}.backup"


def mark_of(name: str) -> str:
    """Name the file that says that a command is to be run after this backup."""
    return f".{name}.then"


def look_into(folder: Path, cluster_id: str, node_id: str, now: float) -> Contents:
    """See what is there, and that more can be put there; raises OSError."""
    names = {path.name for path in folder.iterdir()}
    if os.statvfs(folder).f_flag & os.ST_RDONLY:
        raise OSError(errno.EROFS, "it is read-only here", str(folder))
    if not os.access(folder, os.W_OK | os.X_OK):
        raise PermissionError(errno.EACCES, "this user may not write to it", str(folder))
    files, begun, unfinished = [], [], []
    for name in sorted(names):
        found = _NAME.fullmatch(name) or _UNFINISHED.fullmatch(name)
        if found is None or found["cluster"] != cluster_id[:CLUSTER_LETTERS]:
            continue
        try:
            made_at = datetime.strptime(found["time"], _TIME).replace(tzinfo=UTC).timestamp()
            status = (folder / name).stat()
        except (FileNotFoundError, ValueError):  # another node has removed it; no such time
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
