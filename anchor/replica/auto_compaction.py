"""As leader: has the state machine count its changes, and forget those that are too old.

What is forgotten is decided in the log, by one leader's limits, so that all members have the same.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.fsm import (
    Compact,
    encode_batch,
    encode_command,
    no_history_suffix,
    revision_by_clock,
    revisions_suffix,
)
from anchor.raft import FreeSpace, Role
from anchor.settings import HISTORY_PROTOCOL

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.fsm import StateMachine
    from anchor.raft import Raft


MIN_REVISIONS_KEPT = 10_000
"""The newest stay, however old they are: whoever looks at a quiet store finds what it was."""


class AutoCompactor:
    """What one member proposes about the past, while it leads."""

    def __init__(
        self,
        raft: Raft,
        machine: StateMachine,
        limits: Compact,
        wall_clock: Callable[[], float],
    ) -> None:
        self._raft = raft
        self._machine = machine
        self._wall_clock = wall_clock
        self._proposed_index = 0
        self.limits = limits

    def suffix(self) -> bytes:
        """Give what to put behind a batch: that changes are counted from there on, if need be.

        Or that what they replace is not kept: with the disk of a member full, deletions make room.
        """
        raft = self._raft
        if self._machine.revision:
            if raft.free_space < FreeSpace.PLENTY:
                return no_history_suffix()
            for progress in raft.progress.values():
                if progress.free_space < FreeSpace.PLENTY and progress.recently_active:
                    return no_history_suffix()
            return b""
        # In its log the entry that says so comes before the batch, committed or not.
        if raft.configuration.protocol_version >= HISTORY_PROTOCOL:
            return revisions_suffix(revision_by_clock(self._wall_clock()))
        return b""

    def next_proposal(self) -> bytes | None:
        """Give the batch to propose now; None while there is none. Tell ``proposed`` of it."""
        machine = self._machine
        if self._raft.role is not Role.LEADER or machine.applied_index < self._proposed_index:
            return None
        if not machine.revision:
            return encode_batch(0, 0, []) if self.suffix() else None
        if not machine.would_compact(self.limits):
            return None
        return encode_batch(0, 0, [encode_command(self.limits)])

    def proposed(self, index: int) -> None:
        """Wait with the next one until this entry is applied."""
        self._proposed_index = index
