"""Derives round-trip times and the leader's commit index from ordinary Raft messages.

A leader times each member's heartbeat responses. That includes the network, queueing in both
processes and, under write load, part of the member's fsync. A follower records the leader's commit
index, which may be beyond the end of its own log.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from anchor.node.monitoring.histograms import Histogram
from anchor.raft import AppendEntries, AppendEntriesResponse

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.raft import Message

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
