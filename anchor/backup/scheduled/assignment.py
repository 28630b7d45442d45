"""Decides which node takes the next backup. Each node decides locally, without coordination.

The first voter in name order is responsible. A later voter takes over only after all earlier ones
have been silent for a while, so a restart does not move the responsibility.

In a shared directory the nodes also see when backups stop arriving for any other reason. The
second voter then takes one after two intervals, and the third after three. They wait while
another node's first attempt is making progress; otherwise all nodes would start at once whenever
a backup takes longer than the interval.

S3 and the location of an archive always count as shared. A node treats any other directory as
shared only after it has seen another node's backup there since its own start. The schedule is
derived from the existing backups, so a restart does not trigger one.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.backup.scheduled.listing import BackupFile, BackupListing
    from anchor.raft import Raft
    from anchor.transport import Transport


TAKEOVER_SECONDS = 600.0
"""A shorter absence is treated as a restart, and a shorter pause in a backup as slowness."""
URGENT_TAKEOVER_SECONDS = 5.0  # for a backup that cannot wait for a restart


class ProgressTracker:
    """Detects progress from file changes. File times come from another clock and cannot be used."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._changed_at = clock()
        self._finished: list[str] = []
        # Each node's first attempt since the finished backups changed. Retries do not count,
        # because a failing node may retry forever.
        self._attempts: dict[str, BackupFile] = {}

    def idle_seconds(self, listing: BackupListing) -> float:
        """Record a listing; return the seconds since a backup appeared, vanished or grew."""
        finished = [file.name for file in listing.files]
        if finished != self._finished:
            self._finished, self._attempts, self._changed_at = finished, {}, self._clock()
        for file in listing.in_progress:
            seen = self._attempts.get(file.node_id)
            if seen is None or (seen.name == file.name and seen != file):
                self._attempts[file.node_id], self._changed_at = file, self._clock()
        return self._clock() - self._changed_at


class BackupAssignment:
    """Tracks this node's rank among the voters that are alive."""

    def __init__(  # noqa: PLR0913 - the last two have defaults
        self,
        raft: Raft,
        transport: Transport,
        is_up_to_date: Callable[[], bool],
        interval_seconds: float,
        clock: Callable[[], float] = time.monotonic,
        *,
        is_shared: bool = False,
    ) -> None:
        """``is_up_to_date`` returns False while this node is partitioned or catching up."""
        self._raft = raft
        self._is_up_to_date = is_up_to_date
        self._transport = transport
        self._interval_seconds = interval_seconds
        self._takeover_seconds = min(TAKEOVER_SECONDS, interval_seconds)
        self._clock = clock
        self._unseen_since: dict[str, float] = {}  # for members that have sent nothing yet
        self._progress = ProgressTracker(clock)
        self._is_shared = is_shared  # stays True after the other nodes' files are deleted

    def is_due(self, listing: BackupListing, now: float) -> bool:
        """Return whether this node should take a backup at Unix time ``now``. Call periodically."""
        self._is_shared |= listing.is_shared(self._raft.id)
        idle_seconds, rank = self._progress.idle_seconds(listing), self._rank()
        if rank is None or idle_seconds < (rank - 1) * self._takeover_seconds:
            return False
        newest = listing.newest(now)
        return newest is None or now - newest.started_at >= rank * self._interval_seconds

    def is_first(self) -> bool:
        """Return whether a backup that is needed at once falls to this node."""
        return self._is_up_to_date() and not any(
            self._transport.connected(each) or self._silent_seconds(each) < URGENT_TAKEOVER_SECONDS
            for each in self._predecessors()
        )

    def _rank(self) -> int | None:
        """Return after how many intervals without a backup this node takes one; None for never."""
        if not self._is_up_to_date():
            return None
        silences = map(self._silent_seconds, self._predecessors())
        predecessors = sum(seconds < self._takeover_seconds for seconds in silences)
        return 1 + predecessors if not predecessors or self._is_shared else None

    def _predecessors(self) -> list[str]:
        """Return the voters that precede this node in name order."""
        return [voter for voter in self._raft.configuration.voters if voter < self._raft.id]

    def _silent_seconds(self, member_id: str) -> float:
        silent_seconds = self._transport.silent_seconds(member_id)
        if silent_seconds is None:
            now = self._clock()
            silent_seconds = now - self._unseen_since.setdefault(member_id, now)
        else:
            self._unseen_since.pop(member_id, None)
        return silent_seconds
