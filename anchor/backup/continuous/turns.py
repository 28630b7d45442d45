"""Decides when this node uploads, records a gap or closes one. Each node decides locally.

The first live voter in name order acts as soon as something is due. Every other node waits a
little longer, by its rank, and starts to wait again whenever it sees the archive advance. The
longest wait leaves about 3 of the promised 10 seconds for the upload itself.

A node that is behind the leader waits longest. It would otherwise keep advancing the archive with
old entries, and the nodes that have the new ones would never step in.

With a local directory on each node, the later nodes take full backups less often
(:mod:`anchor.backup.scheduled.assignment`).
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.backup.survey import Survey
    from anchor.raft import Raft
    from anchor.transport import Transport

CHANGE_SECONDS = 2.0  # a change is due after this long
QUIET_SECONDS = 60.0  # and so is an entry that changes nothing
DELAYS_SECONDS = (0.0, 2.5, 3.5, 4.5)  # by rank; the last also applies to all higher ranks
GAP_SECONDS = 6.0  # longer than any delay, because another node may still have the entries
BACKUP_SECONDS = 600.0  # after this long, every node tries to close a gap


class Turns:
    """This node's turn among the members that it can reach."""

    def __init__(
        self,
        raft: Raft,
        transport: Transport,
        is_caught_up: Callable[[], bool],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._raft = raft
        self._transport = transport
        self._is_caught_up = is_caught_up
        self._clock = clock
        self._waiting_since = clock()
        self._gap_seen_at: float | None = None

    def wait_again(self) -> None:
        """Note that another node has advanced the archive, or has only now become able to."""
        self._waiting_since = self._clock()

    @property
    def delay_seconds(self) -> float:
        """How long this node leaves overdue work to the others."""
        if not self._is_caught_up():
            return DELAYS_SECONDS[-1]
        raft = self._raft
        voters = raft.configuration.voters
        earlier = (voter for voter in voters if voter < raft.id or raft.id not in voters)
        rank = sum(map(self._transport.connected, earlier))
        return DELAYS_SECONDS[min(rank, len(DELAYS_SECONDS) - 1)]

    def may_write(self, overdue_seconds: float) -> bool:
        """Return whether this node should do work that became due this long ago."""
        return min(overdue_seconds, self._clock() - self._waiting_since) >= self.delay_seconds

    def may_record_gap(self, overdue_seconds: float) -> bool:
        """Return whether the other nodes have had their turn to upload the missing entries."""
        others = self._raft.configuration.members.keys() - {self._raft.id}
        waited_seconds = min(overdue_seconds, self._clock() - self._waiting_since)
        return self.may_write(waited_seconds - (GAP_SECONDS if others else 0.0))

    def required_backup(self, survey: Survey) -> int:
        """Return the index of the gap that this node must close with a full backup, or 0.

        That falls to the node that recorded the gap, and to the first live voter if it is gone.
        """
        if not survey.head.log_index or not survey.needs_backup:
            self._gap_seen_at = None
            return 0
        if self._gap_seen_at is None:
            self._gap_seen_at = self._clock()
        is_orphaned = not self._transport.connected(survey.gap_node_id) and not self.delay_seconds
        is_overdue = self._clock() - self._gap_seen_at >= BACKUP_SECONDS
        is_own = survey.gap_node_id == self._raft.id
        return survey.gap_index if is_own or is_orphaned or is_overdue else 0
