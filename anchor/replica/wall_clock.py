"""The Unix time that a leader writes into its entries. It dates the history and nothing else.

The time is written as the host reports it. :mod:`anchor.fsm.mvcc.clock_runs` deals with its jumps.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.fsm import wall_suffix
from anchor.fsm.mvcc.clock_runs import MAX_ADVANCE_US
from anchor.raft import Role

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.fsm import StateMachine
    from anchor.raft import Raft
    from anchor.replica.leader_clock import LeaderClock

ATTRIBUTION_PROTOCOL = 5  # the first in which batches have a wall-clock time and authors


class WallClock:
    """One member's view of the leader's wall clock."""

    def __init__(
        self, raft: Raft, machine: StateMachine, clock: LeaderClock, now: Callable[[], float]
    ) -> None:
        """``now`` returns this host's Unix time in seconds."""
        self._raft = raft
        self._machine = machine
        self._clock = clock
        self._now = now
        self._replayed_index = raft.last_log_index  # Entries up to it are of an unknown age.
        self._has_replayed = False
        self._seen_us = machine.time_us
        self._since_seen_ms: float | None = None  # None unless this member saw that time arrive

    def advance(self, elapsed_ms: float) -> None:
        """Measure the time since the last change. Unlike the logical clock, this never stops."""
        machine = self._machine
        if machine.time_us != self._seen_us:
            self._seen_us = machine.time_us
            self._since_seen_ms = 0.0 if self._has_replayed else None
        if self._since_seen_ms is not None:
            self._since_seen_ms += elapsed_ms
        self._has_replayed = machine.applied_index >= self._replayed_index

    @property
    def is_enabled(self) -> bool:
        """Whether batches may have a time and authors."""
        return self._machine.time_us > 0 or self._raft.cluster_supports(ATTRIBUTION_PROTOCOL)

    @property
    def is_undecided(self) -> bool:
        """Whether protocol 5 may be enabled without this member's knowledge.

        That is so for a moment in a new cluster, on a new member and during an upgrade. Writes wait
        meanwhile, because they would lose their authors.
        """
        if self.is_enabled:
            return False
        latest = self._raft.configuration
        return not latest.members or latest.protocol_version >= ATTRIBUTION_PROTOCOL

    def suffix(self) -> bytes:
        """Return the encoded time to append to a batch, or no bytes before protocol 5."""
        return wall_suffix(self._now()) if self.is_enabled else b""

    def is_due(self) -> bool:
        """Return whether the leader should propose an entry to date the current revision.

        After an upgrade or a restore it has no time, so that the state before the next change could
        not be found by time.
        """
        if self._machine.time_us or not self._machine.revision:
            return False
        return self._raft.role is Role.LEADER and self.is_enabled

    def leader_time_ms(self) -> float:
        """Estimate the present on the clock that dated the last change.

        The leader's own clock is only the second choice: if it was corrected since that change, the
        change would seem to be older than it is.
        """
        machine = self._machine
        is_new = machine.time_us != self._seen_us and self._has_replayed
        since_ms = 0.0 if is_new else self._since_seen_ms
        if since_ms is not None:  # The margin allows for the time that the entry took to arrive.
            return (machine.time_us + MAX_ADVANCE_US) / 1000 + since_ms
        if self._raft.role is Role.LEADER:
            return self._now() * 1000
        return machine.time_us / 1000 + self._clock.estimated_ms() - machine.time_clock_ms
