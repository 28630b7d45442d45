"""A node's runtime statistics, for ``/status``, ``/metrics`` and ``/readyz``.

The node reports events to this module, which only observes them.
"""

from __future__ import annotations

import time
from collections import Counter, deque
from typing import TYPE_CHECKING, Any

from anchor.node.monitoring.stalls import StallMonitor
from anchor.node.recorders.timing import Histogram, LoopLag, RecentQuantiles, SyncTimer
from anchor.raft import AppendEntries, AppendEntriesResponse, Role

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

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


# --------------------------------------------------------------------- apply lag
# Tracks whether this node's applied index keeps up with the leader's commit index.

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


# --------------------------------------------------------------------- elections
# Logs and counts the leader changes that this node observes.

FLAPPING_LOSSES = 3  # this many leader losses within the window count as flapping
FLAPPING_WINDOW_TIMEOUTS = 30
STABLE_TIMEOUTS = 5  # a leader that lasts this many election timeouts is stable
LEADERLESS_TIMEOUTS = 3  # election timeouts within which an election should succeed


class ElectionTracker:
    """Records an event for each change of role, term or leader, with its cause."""

    def __init__(
        self,
        replica: Replica,
        events: Events,
        silent_seconds: Callable[[str], float | None],
        election_timeout_seconds: float,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """``silent_seconds`` returns the time since the last message from a member."""
        self._replica = replica
        self._raft = replica.raft
        self._events = events
        self._silent_seconds = silent_seconds
        self._election_timeout_seconds = election_timeout_seconds
        self._clock = clock
        # times of the latest leader losses
        self._losses: deque[float] = deque(maxlen=FLAPPING_LOSSES)
        self._elected_at = 0.0
        self._seen: tuple[int, str | None, Role] = (0, None, Role.FOLLOWER)
        self._leaderless_since: float | None = clock()
        self._leaderless_seconds = 0.0
        self.leader_changes = 0

    @property
    def leaderless_seconds(self) -> float:
        """The total time during which this node has known no leader."""
        since = self._leaderless_since
        return self._leaderless_seconds + (0.0 if since is None else self._clock() - since)

    @property
    def is_flapping(self) -> bool:
        """Whether several leaders were lost recently and the current one is not yet stable."""
        now, timeout = self._clock(), self._election_timeout_seconds
        return (
            len(self._losses) == FLAPPING_LOSSES
            and now - self._losses[0] < FLAPPING_WINDOW_TIMEOUTS * timeout
            and now - self._elected_at < STABLE_TIMEOUTS * timeout
        )

    def lacks_leader(self) -> bool:
        """Return whether there has been no stable leader for longer than an election takes."""
        since, limit = self._leaderless_since, LEADERLESS_TIMEOUTS * self._election_timeout_seconds
        return self.is_flapping or (since is not None and self._clock() - since > limit)

    def update(self) -> None:
        """Check for a change of role, term or leader, and record it."""
        raft = self._raft
        previous, self._seen = self._seen, (raft.term, raft.leader_id, raft.role)
        if self._seen == previous:
            return
        if raft.leader_id is None:
            self._leader_lost(previous[1])
        message = self._describe_change(*previous)
        fields: dict[str, Any] = {
            "term": raft.term,
            "role": raft.role.value,
            "leader_id": raft.leader_id,
        }
        if raft.leader_id is not None and (raft.term, raft.leader_id) != previous[:2]:
            self.leader_changes += 1
            seconds = self._leader_found()
            fields["leaderless_seconds"] = round(seconds, 3)
            if previous[0] and seconds:
                message += f", after {seconds:.2f} s without a leader"
        if message:
            self._events.emit("election", message, **fields)

    def _leader_lost(self, leader_id: str | None) -> None:
        """Start the leaderless period, backdated to the old leader's last message."""
        if self._leaderless_since is None:
            quiet = None if leader_id is None else self._silent_seconds(leader_id)
            self._leaderless_since = self._clock() - (quiet or 0.0)
            self._losses.append(self._clock())

    def _leader_found(self) -> float:
        """End the leaderless period and return its length in seconds."""
        if self._leaderless_since is None:
            return 0.0
        self._elected_at = self._clock()
        seconds = self._clock() - self._leaderless_since
        self._leaderless_since = None
        self._leaderless_seconds += seconds
        return seconds

    def _describe_change(self, term: int, leader_id: str | None, role: Role) -> str:
        """Describe the change from the given previous state; "" if it is not worth logging."""
        raft = self._raft
        if raft.role is Role.LEADER:
            return f"became leader of term {raft.term}"
        if raft.role is Role.PRE_CANDIDATE:
            return f"no contact with a leader; requesting pre-votes for term {raft.term + 1}"
        if raft.role is Role.CANDIDATE:
            is_transfer = role is Role.FOLLOWER and leader_id is not None
            cause = f"{leader_id} is transferring leadership" if is_transfer else "won the pre-vote"
            return f"requesting votes in term {raft.term}: {cause}"
        if role is Role.LEADER:
            return f"no longer the leader: {self._step_down_cause(term)}"
        if raft.leader_id is not None and (raft.term, raft.leader_id) != (term, leader_id):
            return f"following {raft.leader_id} in term {raft.term}"
        return ""

    def _step_down_cause(self, term: int) -> str:
        """Return why this node, the leader of ``term``, has lost leadership."""
        raft = self._raft
        if raft.leader_id is not None:
            return f"{raft.leader_id} leads term {raft.term}"
        if raft.term > term:
            return f"there is a newer term, {raft.term}"
        if self._replica.disk_stalls:
            return "its disk does not respond"
        return "no majority has responded within an election timeout"


# --------------------------------------------------------------------- round trips
# Derives round-trip times and the leader's commit index from ordinary Raft messages.
#
# A leader times each member's heartbeat responses. That includes the network, queueing in both
# processes and, under write load, part of the member's fsync. A follower records the leader's
# commit index, which may be beyond the end of its own log.

SMOOTHING = 1 / 8  # RFC 6298 §2.3: how much a new sample changes the estimate


class RoundTrips:
    """The round-trip times from this node to each other member."""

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


# --------------------------------------------------------------------- requests
# Counts client reads and writes, with their latencies and errors.
#
# A latency covers the node's part of a request and excludes HTTP processing. A read that is served
# without waiting is counted in the lowest bucket.


class RequestStats:
    """Request statistics. Call ``rotate`` once a second."""

    def __init__(self) -> None:
        self.writes = Histogram()
        self.reads = Histogram()
        self.failed_writes: Counter[str] = Counter()  # by error code
        self._recent = {
            "write_ms": RecentQuantiles(self.writes),
            "read_ms": RecentQuantiles(self.reads),
        }

    def write_failed(self, error: NodeError, times: int = 1) -> None:
        """Count ``times`` writes that failed or whose outcome is unknown."""
        self.failed_writes[error.code] += times

    def count_immediate_read(self) -> None:
        """Count a read that did not have to wait."""
        self.reads.counts[0] += 1

    def rotate(self) -> None:
        for recent in self._recent.values():
            recent.rotate()

    def status(self) -> dict[str, object]:
        """Return the ``requests`` object of ``/status``."""
        return {
            "writes": self.writes.count,
            "reads": self.reads.count,
            **{
                name: {"p50": recent.quantile_ms(0.5), "p99": recent.quantile_ms(0.99)}
                for name, recent in self._recent.items()
            },
        }
