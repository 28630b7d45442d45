"""The names of the full backups in a location.

A backup is named ``anchor-CLUSTER-TIME-NODE.backup``, with ``.age`` appended if it is encrypted.
``CLUSTER`` is a prefix of the cluster id, so two clusters can share a location. From the second
timeline on it ends with ``_NUMBER`` (:mod:`anchor.backup.timelines`). Names sort by time.

With continuous backup, ``@INDEX-REVISION-MILLISECONDS`` follows the node's ID. A listing then shows
which segments continue each backup, even to a node that cannot decrypt it.
"""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import TYPE_CHECKING, NamedTuple

from anchor.backup.locations.age import SUFFIX
from anchor.backup.locations.directory import DirectoryLocation

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from anchor.backup.locations.interface import Location, StoredObject

CLUSTER_PREFIX_LENGTH = 8

_TIME_FORMAT = "%Y%m%dT%H%M%SZ"
_NAME = re.compile(
    r"anchor-(?P<cluster>\w+)-(?P<time>\d{8}T\d{6}Z)-(?P<node>[A-Za-z0-9._-]+)"
    r"(@(?P<index>\d+)-(?P<revision>\d+)-(?P<time_ms>\d+))?\.backup(\.age)?",
    re.ASCII,
)


@dataclass(frozen=True, slots=True)
class Position:
    """The last log entry and revision in a backup. It is the state at Unix time ``time_ms``."""

    index: int
    revision: int
    time_ms: int


@dataclass(frozen=True, slots=True)
class FullBackup:
    """What a listing shows of a backup. ``started_at`` is a Unix time by the node's clock."""

    name: str
    cluster: str
    started_at: float
    node_id: str
    position: Position | None  # None if it was taken without continuous backup
    size_bytes: int = 0

    @property
    def is_encrypted(self) -> bool:
        return self.name.endswith(SUFFIX)


class NewestBackups(NamedTuple):
    """A cluster's newest backups in a location, by which a node recognizes the location."""

    names: tuple[str, ...] = ()
    modified_at: float = 0.0  # of the newest, by the storage's clock
    inode: int = 0  # of the location, if it is a directory


def short_id(timeline: str) -> str:
    """Return the ID of a cluster or timeline as it appears in names."""
    cluster_id, separator, number = timeline.partition("_")
    return cluster_id[:CLUSTER_PREFIX_LENGTH] + separator + number


def backup_prefix(timeline: str) -> str:
    """Return the prefix of the names of a cluster's or timeline's backups."""
    return f"anchor-{short_id(timeline)}-"


def backup_name(
    cluster_id: str,
    node_id: str,
    started_at: datetime,
    position: Position | None = None,
    *,
    encrypted: bool = False,
) -> str:
    """Return the name of a backup. ``started_at`` is in UTC."""
    name = f"{backup_prefix(cluster_id)}{started_at:{_TIME_FORMAT}}-{node_id}"
    if position is not None:
        name += f"@{position.index}-{position.revision}-{position.time_ms}"
    return f"{name}.backup{SUFFIX if encrypted else ''}"


def parse_backup_name(name: str, size_bytes: int = 0) -> FullBackup | None:
    """Return what a name says about a backup, or None if it is not the name of one."""
    if (match := _NAME.fullmatch(name)) is None:
        return None
    try:
        started_at = datetime.strptime(match["time"], _TIME_FORMAT).replace(tzinfo=UTC)
    except ValueError:
        return None
    position = None
    if match["index"]:
        position = Position(*map(int, match.group("index", "revision", "time_ms")))
    return FullBackup(
        name, match["cluster"], started_at.timestamp(), match["node"], position, size_bytes
    )


def list_full_backups(location: Location, timeline: str = "") -> list[FullBackup]:
    """Return the backups of one timeline or of all, in name order. Raises LocationError."""
    return [*backups_in(location.list(backup_prefix(timeline) if timeline else "anchor-"))]


def backups_in(objects: Iterable[StoredObject], cluster_id: str = "") -> Iterator[FullBackup]:
    """Yield the backups among these objects, or only those of one cluster's timelines."""
    for backup in filter(None, (parse_backup_name(each.name, each.size_bytes) for each in objects)):
        if not cluster_id or backup.cluster.partition("_")[0] == short_id(cluster_id):
            yield backup


def newest_backups_in(
    location: Location | None, objects: Iterable[StoredObject], cluster_id: str
) -> NewestBackups:
    """Summarize a cluster's backups among the objects of a location."""
    own = (each for each in objects if any(backups_in([each], cluster_id)))
    newest, inode = sorted((each.modified_at, each.name) for each in own)[-3:], 0
    if isinstance(location, DirectoryLocation):
        with suppress(OSError):
            inode = location.path.stat().st_ino
    return NewestBackups(tuple(name for _, name in newest), newest[-1][0] if newest else 0.0, inode)
