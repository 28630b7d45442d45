"""How long members take to answer, and how far the leader has committed.

Learned from the messages that members exchange anyway. As leader: how long each member takes to
answer a heartbeat. That is the way there and back, and what stands before it in either program;
where there are writes, part of the member's fsync too. As follower: how far the leader has
committed, which may be further than this node's log goes.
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
    """The round trips of one node, to each of the others."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._pending: dict[str, tuple[int, float]] = {}  # by member: a heartbeat's round, and when
        self._rounds: dict[str, int] = {}  # by member: the newest that anything sent was of
        self._smoothed_seconds: dict[str, float] = {}
        self.durations: dict[str, Histogram] = {}
        self.leader_commit_index = 0

    def sent(self, messages: Sequence[Message]) -> None:
        """Note when heartbeats leave."""
        for message in messages:
            if type(message) is not AppendEntries:
                continue
            recipient, read_round = message.recipient, message.read_round
            if read_round == self._rounds.get(recipient):
                continue  # an answer may be to what was sent before
            self._rounds[recipient] = read_round
            if not message.entries and recipient not in self._pending:
                self._pending[recipient] = (read_round, self._clock())

    def received(self, message: Message) -> None:
        """See whether this answers a heartbeat, or says how far the leader has committed."""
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
        """How long it takes to this member and back, of late; None if that is not known."""
        return self._smoothed_seconds.get(member_id)

    def disconnected(self, member_id: str) -> None:
        """What was asked of this member will not be answered."""
        self._pending.pop(member_id, None)
        self._smoothed_seconds.pop(member_id, None)

    def reset(self) -> None:
        """Forget what was measured: another leader, or another term."""
        self._pending.clear()
        self._rounds.clear()
        self._smoothed_seconds.clear()
