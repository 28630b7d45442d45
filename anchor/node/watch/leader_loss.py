"""Sends those who follow changes elsewhere when this node does not hear of any."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from anchor.replica.errors import NoLeader, Removed, Stalled

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.watch.fan_out import WatchHub
    from anchor.raft import Raft

LEADERLESS_TIMEOUTS = 3  # for so many election timeouts they stay


class LeaderLossGuard:
    """Whether a node hears what others write, for its watches."""

    def __init__(
        self,
        watches: WatchHub,
        raft: Raft,
        election_timeout_seconds: float,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._watches = watches
        self._raft = raft
        self._timeout_seconds = LEADERLESS_TIMEOUTS * election_timeout_seconds
        self._clock = clock
        self._leader_seen_at = clock()

    def poll(self, stall_reason: str = "") -> None:
        """End the watches, or accept them again; ``stall_reason`` is that of ``ApplyStall``."""
        now = self._clock()
        if self._raft.leader_id is not None:
            self._leader_seen_at = now
        if self._raft.is_removed:
            self._watches.cancel_all(Removed("this node was removed from its cluster"))
        elif now - self._leader_seen_at > self._timeout_seconds:
            self._watches.cancel_all(
                NoLeader("no leader is known here: what others write is not seen")
            )
        elif stall_reason:
            self._watches.cancel_all(Stalled(stall_reason))
        else:
            self._watches.resume()
