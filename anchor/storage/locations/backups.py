"""The names of the full backups in a location.

A backup is named ``anchor-CLUSTER-TIME-NODE.backup``, with ``.age`` appended if it is encrypted.
``CLUSTER`` is a prefix of the cluster id, so two clusters can share a location. Names sort by time.

With continuous backup, ``@INDEX-REVISION-MILLISECONDS`` follows the node's ID. A listing then shows
which segments continue each backup, even to a node that cannot decrypt it.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from anchor.storage.locations.age import SUFFIX

if TYPE_CHECKING:
    from anchor.storage.locations.interface import Location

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


def backup_prefix(cluster_id: str) -> str:
    """Return the prefix of the names of a cluster's backups."""
    return f"anchor-{cluster_id[:CLUSTER_PREFIX_LENGTH]}-"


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


def list_full_backups(location: Location, cluster_id: str = "") -> list[FullBackup]:
    """Return the backups of one cluster or of all, in name order. Raises LocationError."""
    prefix = backup_prefix(cluster_id) if cluster_id else "anchor-"
    backups = (parse_backup_name(each.name, each.size_bytes) for each in location.list(prefix))
    return [backup for backup in backups if backup is not None]
