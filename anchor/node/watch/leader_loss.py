"""Cancels watches while this node receives no changes, so that clients move to another node."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from anchor.replica.errors import NoLeader, Removed, Stalled

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.watch.fan_out import WatchHub
    from anchor.raft import Raft

LEADERLESS_TIMEOUTS = 3  # election timeouts without a leader before watches are cancelled


class LeaderLossGuard:
    """Cancels watches when the node is removed, leaderless or stalled."""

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
        """Cancel watches or accept them again. ``stall_reason`` comes from ``ApplyStall``."""
        now = self._clock()
        if self._raft.leader_id is not None:
            self._leader_seen_at = now
        if self._raft.is_removed:
            self._watches.cancel_all(Removed("this node was removed from its cluster"))
        elif now - self._leader_seen_at > self._timeout_seconds:
            self._watches.cancel_all(
                NoLeader("no leader is known here, so new writes are not visible")
            )
        elif stall_reason:
            self._watches.cancel_all(Stalled(stall_reason))
        else:
            self._watches.resume()
