"""Decides whether a follower keeps up with its leader. Safety does not depend on the result."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.raft.progress import ProgressState

if TYPE_CHECKING:
    from anchor.raft.interface import Options
    from anchor.raft.messages import FreeSpace
    from anchor.raft.progress import Progress


class FollowerHealth:
    """Watches a follower's ``Progress`` once per tick, so that messages cost nothing more.

    A follower fails if it is silent, is short of disk space while the leader is not, or needs two
    election timeouts to store what the leader has stored. It recovers once it needs at most one.
    """

    def __init__(self, progress: Progress, options: Options) -> None:
        self.progress = progress
        self.is_healthy = True
        self._timeout_ticks = options.election_timeout_ticks
        # Less than an election timeout, so that the leader stays if only the link has failed.
        self._max_silence_ticks = self._timeout_ticks * 3 // 4
        self._ticks_to_respond = self._max_silence_ticks
        self._round = progress.acked_round
        self._target_index = 0
        self._lag_ticks = 0  # since the leader stored the target

    def expect_response(self, after_round: int, ticks: int) -> None:
        """Fail the follower unless it acknowledges a later round within ``ticks``."""
        self._round, self._ticks_to_respond = after_round, min(ticks, self._ticks_to_respond)
        self.is_healthy &= ticks > 0

    def tick(self, leader_index: int, leader_space: FreeSpace) -> None:
        """Advance by one tick. ``leader_index`` is the leader's last durable entry."""
        progress = self.progress
        self._ticks_to_respond -= 1
        if progress.acked_round > self._round:
            self._round, self._ticks_to_respond = progress.acked_round, self._max_silence_ticks
        self._lag_ticks += 1
        is_prompt = False
        if progress.match_index >= self._target_index:
            is_prompt = self._lag_ticks <= self._timeout_ticks
            self._target_index, self._lag_ticks = leader_index, 0
        is_behind = self._lag_ticks >= 2 * self._timeout_ticks
        if self._ticks_to_respond <= 0 or is_behind or progress.free_space < leader_space:
            self.is_healthy = False
        elif is_prompt and progress.state is ProgressState.REPLICATE:
            self.is_healthy = True
