"""A node's runtime statistics, for ``/status``, ``/metrics`` and ``/readyz``.

The node reports events to this module, which only observes them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.node.monitoring.apply_lag import ApplyLag
from anchor.node.monitoring.elections import ElectionTracker
from anchor.node.monitoring.requests import RequestStats
from anchor.node.monitoring.round_trips import RoundTrips
from anchor.node.monitoring.stalls import StallMonitor
from anchor.node.monitoring.timing import LoopLag, SyncTimer
from anchor.raft import Role

if TYPE_CHECKING:
    from anchor.node.events import Events
    from anchor.replica.replica import Replica
    from anchor.transport import Transport

SWEEPS_PER_SECOND = 10


class NodeStats:
    """Owns all statistics of one node. Call ``sweep`` ten times a second."""

    def __init__(
        self,
        replica: Replica,
        transport: Transport,
        events: Events,
        election_timeout_seconds: float,
    ) -> None:
        self._raft = replica.raft
        self._transport = transport
        self.requests = RequestStats()
        self.round_trips = RoundTrips()
        self.elections = ElectionTracker(
            replica, events, transport.silent_seconds, election_timeout_seconds
        )
        self.syncs = SyncTimer(events, election_timeout_seconds / 2)
        self.apply_lag = ApplyLag()
        self.hub_lag = LoopLag(events, election_timeout_seconds)
        self.stalls = StallMonitor()
        self.installed_snapshots = 0
        self._sweeps = 0

    def sweep(self) -> bool:
        """Update the time-based statistics; return True once per second."""
        self._sweeps += 1
        is_second = self._sweeps % SWEEPS_PER_SECOND == 0
        if is_second:
            self.requests.rotate()
            self.stalls.rotate()
        self.update_apply_lag()
        return is_second

    def update_apply_lag(self) -> None:
        """Compare the applied index with the leader's commit index now."""
        self.apply_lag.update(self.leader_commit_index, self._raft.last_applied)

    def timer_fired(self, late_seconds: float) -> None:
        """Record how late the event loop ran a timer."""
        self.hub_lag.add(late_seconds)
        self.stalls.wall.add(late_seconds)

    def role_changed(self) -> None:
        self.round_trips.reset()
        self.elections.update()

    @property
    def leader_commit_index(self) -> int:
        """The leader's commit index as last received, or 0 if none was."""
        if self._raft.role is Role.LEADER:
            return self._raft.commit_index
        return self.round_trips.leader_commit_index

    def round_trip_seconds(self, member_id: str) -> float | None:
        """Return the recent round-trip time to the member, or None if it is unknown."""
        if not self._transport.connected(member_id):
            return None
        seconds = self.round_trips.seconds_to(member_id)
        return self._transport.round_trip_seconds(member_id) if seconds is None else seconds
