"""Detects that the leader cannot commit.

Heartbeats keep a leader in office and confirm its reads even if no follower stores its entries.
So this measures the outcome, whatever the cause: something waits to be committed, and the commit
index has not moved for a few seconds. An idle leader is not stalled, and neither is an overloaded
one that makes progress. A stall is only reported; requests are served as before.

A leader that cannot commit the first entry of its term serves no reads either (Raft paper §8), so
that stall counts on its followers too. Such a leader may step down and be elected again and again,
so the wait adds up over the terms, and only a commit ends it. A healthy failover must not look like
a stall, so a node that has seen the last leader commit allows one election timeout for the wait.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from anchor.node.monitoring.apply_stall import MAX_STEP_SECONDS
from anchor.raft import Role

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.events import Events
    from anchor.replica.replica import Replica

STALL_TIMEOUTS = 3  # election timeouts; a leader without a quorum steps down within two
MIN_STALL_SECONDS = 3.0


class CommitStall:
    """Tracks a leader's progress. Call ``update`` several times a second."""

    def __init__(
        self,
        replica: Replica,
        events: Events,
        election_timeout_seconds: float,
        leader_commit_index: Callable[[], int],
    ) -> None:
        self._replica = replica
        self._events = events
        self._limit_seconds = max(MIN_STALL_SECONDS, STALL_TIMEOUTS * election_timeout_seconds)
        self._commit_index = 0
        self._updated_at = 0.0
        self._waited_seconds = 0.0
        self._leader_commit_index = leader_commit_index
        self._grace_seconds = election_timeout_seconds
        self._has_grace = False  # The last leader was seen to commit.
        self._first_commit_seconds = 0.0  # the wait so far, without the time between leaders
        self._stall = ""  # of this node as a leader
        self._is_reported = False

    @property
    def reason(self) -> str:
        """Why the leader cannot commit, or "" if this node knows of no stall."""
        if self._stall or not self.lacks_first_commit:
            return self._stall
        leader = self._replica.raft.leader_id or "the last leader"
        return f"{leader} has committed nothing in its term: no quorum has stored its entries"

    @property
    def lacks_first_commit(self) -> bool:
        """Whether the first commit of a term is overdue. That lasts through the next election."""
        is_untrusted = self._replica.raft.leader_id is not None and not self._has_grace
        is_overdue = self._first_commit_seconds >= self._grace_seconds
        return (is_untrusted or is_overdue) and self._awaits_first_commit()

    def update(self, now: float) -> None:
        """Measure the progress since the last call. ``now`` is a monotonic time in seconds."""
        raft = self._replica.raft
        step_seconds, self._updated_at = min(now - self._updated_at, MAX_STEP_SECONDS), now
        has_advanced = raft.commit_index != self._commit_index
        self._commit_index = raft.commit_index
        obstacle = self._obstacle() if raft.role is Role.LEADER and not has_advanced else ""
        self._waited_seconds = self._waited_seconds + step_seconds if obstacle else 0.0
        self._stall = ""
        if self._waited_seconds >= self._limit_seconds:
            self._has_grace = False
            self._stall = (
                f"{raft.id} leads, but has committed nothing for "
                f"{self._waited_seconds:.0f} s: {obstacle}"
            )
        elif raft.leader_id is not None and raft.log.matches(raft.commit_index, raft.term):
            self._has_grace, self._first_commit_seconds = True, 0.0
        if raft.leader_id is not None and self._awaits_first_commit():
            self._first_commit_seconds += step_seconds
        is_stalled = bool(self._stall) or self._first_commit_seconds >= self._grace_seconds
        if is_stalled and not self._is_reported:
            self._events.emit("node", self.reason, logging.WARNING)
        elif self._is_reported and has_advanced and not is_stalled:
            self._events.emit("node", "entries are committed again")
        self._is_reported = is_stalled

    def _awaits_first_commit(self) -> bool:
        """A follower that lags cannot know the term of the leader's last commit."""
        raft = self._replica.raft
        is_behind = self._leader_commit_index() > raft.commit_index
        return not (is_behind or raft.log.matches(raft.commit_index, raft.term))

    def blocking_full_members(self) -> set[str]:
        """Return the followers whose disk is full, unless the other members are a quorum."""
        raft = self._replica.raft
        full = {i for i, each in raft.progress.items() if not each.has_space}
        others = raft.configuration.members.keys() - full
        return full if full and not raft.configuration.is_quorum_with_witness(others) else set()

    def _obstacle(self) -> str:
        """Return what the leader waits for, or "" if it is idle."""
        replica, raft = self._replica, self._replica.raft
        if full := self.blocking_full_members():
            return f"the disk is full on {', '.join(sorted(full))}"
        if raft.last_log_index > raft.commit_index:
            return "no quorum has stored its entries"
        # Writes also wait to be applied, or for a busy disk. Other checks set the limits for that.
        is_busy = raft.last_applied < raft.commit_index or replica.back_pressure.is_behind
        return "it proposes none of its waiting writes" if replica.writes and not is_busy else ""
