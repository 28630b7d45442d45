"""Detects that this node cannot apply committed entries, so that its clients fail over.

A node is *stalled* when it knows of committed entries that it has not applied, and has applied
nothing at all for a few seconds. The cause does not matter: a hung sync, a full disk, storage
back-pressure or the transfer of a snapshot. A node that lags but makes progress is not stalled.
Neither is a node with a hung disk while nothing new is committed: its clients miss nothing.

While the node is stalled, it fails the requests that wait for it and rejects new writes and
linearizable reads. Stale reads still work. :mod:`anchor.node.watch.leader_loss` ends the watches.
"""

from __future__ import annotations

import time
from collections import deque
from typing import TYPE_CHECKING

from anchor.replica.errors import Stalled, StalledWrite

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.replica.replica import Replica

STALL_TIMEOUTS = 2  # election timeouts without progress
MIN_STALL_SECONDS = 2.0
# A longer gap between two checks means that the process was paused and had no chance to apply.
MAX_STEP_SECONDS = 0.5
LAG_SECONDS = 0.5


class ApplyStall:
    """Tracks one node's progress. Call ``update`` several times a second."""

    def __init__(
        self,
        replica: Replica,
        election_timeout_seconds: float,
        on_change: Callable[[str], None],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """``on_change`` receives the reason when a stall begins, and "" when it ends."""
        self._replica = replica
        self._limit_seconds = max(MIN_STALL_SECONDS, STALL_TIMEOUTS * election_timeout_seconds)
        self._on_change = on_change
        self._clock = clock
        self._updated_at = clock()
        self._applied_index = replica.machine.applied_index
        self._purge_steps = replica.machine.purge_steps
        self._was_behind = False
        self._waited_seconds = 0.0
        self.reason = ""  # empty unless the node is stalled
        self._commits: deque[tuple[float, int]] = deque()  # the recently reported ones, by time
        self._due_index = 0

    @property
    def is_lagging(self) -> bool:
        """Whether an entry that was reported as committed ``LAG_SECONDS`` ago is not applied."""
        return self._replica.machine.applied_index < self._due_index

    def update(self, commit_index: int) -> None:
        """Measure progress against the highest commit index that a leader has reported."""
        replica, now = self._replica, self._clock()
        step_seconds, self._updated_at = min(now - self._updated_at, MAX_STEP_SECONDS), now
        # A leader that has just stepped down has no message from its successor yet.
        commit_index = max(commit_index, replica.raft.commit_index)
        self._commits.append((now, commit_index))
        while now - self._commits[0][0] >= LAG_SECONDS:
            _, self._due_index = self._commits.popleft()
        applied_index = replica.machine.applied_index
        # An entry may have to wait until the keys of a large session are purged.
        has_purged = replica.machine.purge_steps != self._purge_steps
        self._purge_steps = replica.machine.purge_steps
        if applied_index != self._applied_index or has_purged or not self._was_behind:
            self._waited_seconds = 0.0
        elif replica.raft.leader_id is not None:  # otherwise no other node may be better off
            self._waited_seconds += step_seconds
        self._applied_index, self._was_behind = applied_index, applied_index < commit_index
        is_stalled = self._waited_seconds >= self._limit_seconds
        if is_stalled != bool(self.reason):
            self.reason = self._describe() if is_stalled else ""
            self._on_change(self.reason)
        if is_stalled:
            replica.writes.fail_all(StalledWrite, self.reason)
            replica.reads.fail_all(Stalled, self.reason)

    def _describe(self) -> str:
        cause = " because its disk does not respond" if self._replica.disk_stalls else ""
        return (
            f"this node has applied no committed entry for {self._limit_seconds:g} s{cause}; "
            "use another node"
        )
