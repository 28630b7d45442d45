"""A node's runtime statistics, for ``/status``, ``/metrics`` and ``/readyz``.

The node reports events to this module, which only observes them.
"""

from __future__ import annotations

import time
from collections import Counter
from typing import TYPE_CHECKING

from anchor.node.monitoring.commit_stall import CommitStall
from anchor.node.monitoring.elections import ElectionTracker
from anchor.node.monitoring.stalls import StallMonitor
from anchor.node.recorders.timing import Histogram, LoopLag, RecentQuantiles, SyncTimer
from anchor.raft import AppendEntries, AppendEntriesResponse, Role

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.documents.status import Latency, Requests
    from anchor.node.events import Events
    from anchor.raft import Message
    from anchor.replica.errors import NodeError
    from anchor.replica.replica import Replica
    from anchor.transport import Transport


class NodeStats:
    """Owns all statistics of one node. Call ``sweep`` several times a second."""

    def __init__(
        self,
        replica: Replica,
        transport: Transport,
        events: Events,
        election_timeout_seconds: float,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._raft = replica.raft
        self._transport = transport
        self._clock = clock
        self.requests = RequestStats()
        self.round_trips = RoundTrips()
        self.elections = ElectionTracker(
            replica, events, transport.silent_seconds, election_timeout_seconds
        )
        self.syncs = SyncTimer(events, election_timeout_seconds / 2)
        self.apply_lag = ApplyLag()
        self.commit_stall = CommitStall(
            replica, events, election_timeout_seconds, lambda: self.leader_commit_index
        )
        self.hub_lag = LoopLag(events, election_timeout_seconds)
        self.stalls = StallMonitor()
        self.installed_snapshots = 0
        self._second = int(clock())

    def sweep(self) -> bool:
        """Update the time-based statistics; return True once per second."""
        previous, self._second = self._second, int(self._clock())
        is_second = self._second != previous
        if is_second:  # only once after a pause, which must stay in the window of stalls
            self.requests.rotate()
            self.stalls.rotate()
        self.update_apply_lag()
        self.commit_stall.update(self._clock())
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


MAX_ROUND_SECONDS = 5.0


class ApplyLag:
    """Measures catch-up in rounds (thesis §4.2.1).

    A round ends when the node has applied everything that was committed at its start. The node
    keeps up if it has finished a round and the current one is younger than ``MAX_ROUND_SECONDS``,
    whatever the write rate.
    """

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._target_index = 0
        self._round_started_at = clock()
        self._finished_a_round = False

    def update(self, commit_index: int, applied_index: int) -> None:
        """Record progress. ``commit_index`` is the leader's, or 0 if unknown."""
        if not self._target_index:
            self._start_round(commit_index)
        if self._target_index and applied_index >= self._target_index:
            self._finished_a_round = True
            self._start_round(commit_index)

    def _start_round(self, commit_index: int) -> None:
        self._target_index, self._round_started_at = commit_index, self._clock()

    @property
    def keeps_up(self) -> bool:
        return self._finished_a_round and self._clock() - self._round_started_at < MAX_ROUND_SECONDS


SMOOTHING = 1 / 8  # RFC 6298 §2.3: how much a new sample changes the estimate


class RoundTrips:
    """The round-trip times from this node to each other member.

    A leader times each member's heartbeat responses. That includes the network, queueing in both
    processes and, under write load, part of the member's fsync. A follower records the leader's
    commit index, which may be beyond the end of its own log.
    """

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._pending: dict[str, tuple[int, float]] = {}  # by member: heartbeat round, send time
        self._rounds: dict[str, int] = {}  # by member: the newest round in any sent message
        self._smoothed_seconds: dict[str, float] = {}
        self.durations: dict[str, Histogram] = {}
        self.leader_commit_index = 0

    def sent(self, messages: Sequence[Message]) -> None:
        """Record the send time of heartbeats."""
        for message in messages:
            if type(message) is not AppendEntries:
                continue
            recipient, read_round = message.recipient, message.read_round
            if read_round == self._rounds.get(recipient):
                continue  # a response could belong to an earlier message of this round
            self._rounds[recipient] = read_round
            if not message.entries and recipient not in self._pending:
                self._pending[recipient] = (read_round, self._clock())

    def received(self, message: Message) -> None:
        """Record a heartbeat response, or the commit index in a leader's message."""
        kind = type(message)
        if kind is AppendEntriesResponse:
            pending = self._pending.get(message.sender)
            if pending is not None and message.read_round >= pending[0]:  # type: ignore[attr-defined]
                del self._pending[message.sender]
                self._add(message.sender, self._clock() - pending[1])
        elif kind is AppendEntries:
            self.leader_commit_index = message.commit_index  # type: ignore[attr-defined]

    def _add(self, member_id: str, seconds: float) -> None:
        previous = self._smoothed_seconds.get(member_id, seconds)
        self._smoothed_seconds[member_id] = previous + SMOOTHING * (seconds - previous)
        if member_id not in self.durations:
            self.durations[member_id] = Histogram()
        self.durations[member_id].add(seconds)

    def seconds_to(self, member_id: str) -> float | None:
        """Return the smoothed round-trip time to the member, or None if it is unknown."""
        return self._smoothed_seconds.get(member_id)

    def disconnected(self, member_id: str) -> None:
        """Drop the member's pending heartbeat and its estimate."""
        self._pending.pop(member_id, None)
        self._smoothed_seconds.pop(member_id, None)

    def reset(self) -> None:
        """Drop all estimates, because the leader or term has changed."""
        self._pending.clear()
        self._rounds.clear()
        self._smoothed_seconds.clear()


class RequestStats:
    """Request statistics. Call ``rotate`` once a second.

    A latency covers the node's part of a request and excludes HTTP processing. A read that is
    served without waiting is counted in the lowest bucket.
    """

    def __init__(self) -> None:
        self.writes = Histogram()
        self.reads = Histogram()
        self.failed_writes: Counter[str] = Counter()  # by error code
        self._recent_writes = RecentQuantiles(self.writes)
        self._recent_reads = RecentQuantiles(self.reads)

    def write_failed(self, error: NodeError, times: int = 1) -> None:
        """Count ``times`` writes that failed or whose outcome is unknown."""
        self.failed_writes[error.code] += times

    def count_immediate_read(self) -> None:
        """Count a read that did not have to wait."""
        self.reads.counts[0] += 1

    def rotate(self) -> None:
        self._recent_writes.rotate()
        self._recent_reads.rotate()

    def status(self) -> Requests:
        """Return the ``requests`` object of ``/status``."""
        return {
            "writes": self.writes.count,
            "reads": self.reads.count,
            "write_ms": _latency(self._recent_writes),
            "read_ms": _latency(self._recent_reads),
        }


def _latency(recent: RecentQuantiles) -> Latency:
    return {"p50": recent.quantile_ms(0.5), "p99": recent.quantile_ms(0.99)}
