"""Notices that the latest point needs other keys than those of this node's recipients.

An age file does not name its recipients, so the location records their *fingerprint*: for a backup
in the name of an empty file beside it, and for the segments in the timeline's marker. Only the node
that wrote the marker uploads. If it has other recipients than its predecessor, it also records the
last entry that the predecessor may have uploaded.

The current keys restore the latest point if the newest backup is for them, and includes that entry.

Otherwise the node that uploads takes a full backup at once. Without continuous backup, the first
voter that is up does.
"""

from __future__ import annotations

import time
from collections import deque
from enum import StrEnum
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.backup.scheduled.listing import BackupFile
    from anchor.backup.timelines import Marker

WINDOW_SECONDS = 21_600.0


class Keys(StrEnum):
    """Which keys the latest point needs. No encryption counts as one set of keys."""

    CURRENT = "current"
    OTHER = "other"
    UNKNOWN = "unknown"  # 0.4.0 and earlier releases do not record the recipients


def needed_keys(fingerprint: str, newest: BackupFile, marker: Marker | None = None) -> Keys:
    """Compare recipients with the newest backup, and with the marker of continuous backup."""
    if newest.recipients != fingerprint:
        return Keys.UNKNOWN if fingerprint and newest.recipients is None else Keys.OTHER
    if marker is None:
        return Keys.CURRENT
    if marker.recipients != fingerprint:
        return Keys.OTHER if marker.recipients else Keys.UNKNOWN
    index = newest.position.index if newest.position else 0
    return Keys.CURRENT if index >= marker.recipients_index else Keys.OTHER


class Allowance:
    """Limits the backups for changed recipients to two per member within ``WINDOW_SECONDS``.

    A rolling change needs fewer. But members that keep different recipients need one after each
    failover, and retention would soon have replaced all older backups with those.
    """

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._used_at: deque[float] = deque()

    def is_left(self, member_count: int) -> bool:
        """Return whether another backup may be taken now."""
        while self._used_at and self._used_at[0] <= self._clock() - WINDOW_SECONDS:
            self._used_at.popleft()
        return len(self._used_at) < 2 * member_count

    def use(self) -> None:
        """Count one backup."""
        self._used_at.append(self._clock())
