"""The Unix time that a leader writes into its entries. It dates the history and nothing else.

The time is written as the host reports it. :mod:`anchor.fsm.mvcc.clock_runs` deals with its jumps.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.fsm import wall_suffix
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
        """Return the time on the leader's clock. A follower's estimate may be too early."""
        machine = self._machine
        if self._raft.role is Role.LEADER:
            return self._now() * 1000
        return machine.time_us / 1000 + self._clock.estimated_ms() - machine.time_clock_ms
