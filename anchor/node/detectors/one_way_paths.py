"""Handles a leader that reaches its followers although they cannot connect to it.

A firewall or a dead proxy in front of the leader's peer port causes this. Raft sees no fault,
because acknowledgements return on the leader's own connections. But followers forward their
clients' requests on connections that they open, so such a follower is not ready.

If the leader and the voters that can forward to it are no quorum, it transfers the leadership to a
voter that has two-way paths to a quorum. Without such a voter it stays, because it can still serve
its own clients. A transfer is always safe, and takes only milliseconds after a false alarm.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from typing import TYPE_CHECKING

from anchor.raft import RejectedError, Role

if TYPE_CHECKING:
    from anchor.node.events import Events
    from anchor.raft import Raft
    from anchor.transport import Transport

RETRY_TIMEOUTS = 5  # between transfers, since one that fails blocks writes for an election timeout


class OneWayGuard:
    """Moves the leadership away from this node. Call ``poll`` several times a second."""

    def __init__(self, raft: Raft, transport: Transport, events: Events) -> None:
        self._raft = raft
        self._transport = transport
        self._events = events
        self._retry_ticks = 0

    def poll(self) -> None:
        """As leader, start a transfer if too few voters can forward to this node."""
        raft, transport = self._raft, self._transport
        if raft.role is not Role.LEADER or raft.transferring_to is not None:
            return
        followers = set(filter(transport.connected, raft.configuration.voters - {raft.id}))
        blocked = set(filter(transport.is_one_way, followers))
        if not blocked or raft.configuration.is_quorum(followers - blocked | {raft.id}):
            return
        successor = self._successor(followers)
        if successor is None or raft.now_ticks < self._retry_ticks:
            return
        self._retry_ticks = raft.now_ticks + RETRY_TIMEOUTS * raft.options.election_timeout_ticks
        message = (
            f"transferring leadership to {successor}, because {', '.join(sorted(blocked))} "
            "cannot connect to this node; check the firewall or the proxy of its peer port"
        )
        self._events.emit("election", message, logging.WARNING)
        with suppress(RejectedError):
            raft.transfer_leadership(successor)

    def _successor(self, followers: set[str]) -> str | None:
        """Return the follower with the longest log among those that could serve a quorum."""
        raft = self._raft
        lost = {i: self._transport.lost_by(i) for i in followers if raft.progress[i].has_space}

        def partners_of(member_id: str) -> set[str]:
            return {i for i in lost if i not in lost[member_id] and member_id not in lost[i]}

        candidates = [i for i in sorted(lost) if raft.configuration.is_quorum(partners_of(i))]
        return max(candidates, key=lambda i: raft.progress[i].match_index, default=None)
