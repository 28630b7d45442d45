"""Decides when a member takes a snapshot, and how much of the log it keeps.

All members apply the same entries, so they would all take snapshots at the same time. Each one
therefore offsets its schedule by its rank among the members. The offsets spread evenly over the
entry threshold, and over a quarter of the byte threshold.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from anchor.storage.log.rocks_log import max_log_bytes

if TYPE_CHECKING:
    from anchor.raft import Configuration

# This fraction of a threshold stays in the log before the newest snapshot, so that slow members can
# catch up without a snapshot.
TAIL_SHARE = 0.25
_SPREAD = 0.25  # of the byte threshold


@dataclass(frozen=True, slots=True)
class Thresholds:
    """How much log may follow a snapshot before the next one is due."""

    entries: int
    size_bytes: int

    @property
    def tail_entries(self) -> int:
        """The number of entries that are kept for slow members."""
        return int(self.entries * TAIL_SHARE)

    @property
    def tail_bytes(self) -> int:
        """The size limit of the entries that are kept for slow members."""
        return int(self.size_bytes * TAIL_SHARE)

    def within(self, spare_bytes: int) -> Thresholds:
        """Return these thresholds, lowered if necessary to fit the spare disk space."""
        max_bytes = max_log_bytes(spare_bytes)
        return self if self.size_bytes <= max_bytes else replace(self, size_bytes=max_bytes)

    def are_exceeded(
        self, stagger: float, snapshot_index: int, applied_index: int, size_bytes: int
    ) -> bool:
        """Return whether a snapshot is due. ``size_bytes`` is the log size since the last one."""
        if applied_index <= snapshot_index:
            return False
        phase = int(self.entries * stagger)
        by_entries = (applied_index + phase) // self.entries
        return by_entries > (
            snapshot_index + phase
        ) // self.entries or size_bytes >= self.size_bytes * (1 - _SPREAD * stagger)


def stagger_of(member_id: str, configuration: Configuration) -> float:
    """Return the member's rank as a fraction: 0 for the first, below 1 for the last."""
    ids = sorted(configuration.members)
    return ids.index(member_id) / len(ids) if member_id in ids else 0.0
