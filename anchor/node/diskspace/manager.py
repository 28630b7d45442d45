"""Acts on the disk space measurements.

The manager trims the history, rejects queued writes that no longer fit, transfers leadership to a
member with more free space, and starts compactions that reclaim the space of deleted data.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from anchor.node.diskspace.compactor import Tidying
from anchor.node.diskspace.history_trim import Thrift
from anchor.node.diskspace.monitor import Space
from anchor.node.diskspace.reclaim import Reclamation
from anchor.raft import Role
from anchor.storage import DiskFullError

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.dependencies import Parts
    from anchor.node.membership.leader_transfer import Leadership
    from anchor.node.snapshots.snapshots import Snapshots
    from anchor.replica.writes import WriteQueue


class Shortage:
    """Owns the disk space components and starts their background work."""

    def __init__(
        self,
        parts: Parts,
        writes: WriteQueue,
        snapshots: Snapshots,
        leadership: Leadership,
        spawn: Callable[[Callable[[], None]], object],
    ) -> None:
        """``spawn`` runs a slow function in a new greenlet."""
        machine = parts.machine
        self.space = Space(
            parts.directory, parts.quota_bytes, parts.events, past_bytes=machine.history_bytes
        )
        self._machine = machine
        self._raft = parts.raft
        self._writes = writes
        self._leadership = leadership
        self._spawn = spawn
        self._grace_seconds = parts.election_timeout_seconds
        self._thrift = Thrift(machine, self.space, writes)
        self._tidying = Tidying(parts.directory, self.space, snapshots, machine)
        self._reclamation = Reclamation(parts.directory, snapshots, self._tidying, machine)
        self._handing_over = False
        self._making_way = False
        self._snapshots = snapshots

    def look(self) -> None:
        """Measure the disk space and start whatever work is due. Hub-safe; call periodically."""
        space, raft = self.space, self._raft
        space.look()
        raft.set_room(space.room)
        if space.is_full:
            self._writes.refuse_gathered(space.refusal)
        if space.is_full and raft.role is Role.LEADER and not self._handing_over:
            self._handing_over = True
            self._spawn(self._hand_over)
        if space.is_behind and not self._making_way:
            self._making_way = True
            self._spawn(self._make_way)
        self._thrift.look()
        applied_index = self._machine.applied_index
        if self._tidying.is_due(applied_index):
            self._spawn(lambda: self._tidying.tidy(applied_index))
        elif self._tidying.is_past_due():
            self._spawn(self._tidying.tidy_past)
        elif self._reclamation.is_due():
            self._spawn(self._reclamation.check)

    def _make_way(self) -> None:
        try:
            with suppress(DiskFullError):  # a later poll tries again
                self._snapshots.make_way()
        finally:
            self._making_way = False

    def _hand_over(self) -> None:
        try:
            self._leadership.hand_over_for_good(self._grace_seconds)
        finally:
            self._handing_over = False
