"""Keeps the leadership away from a node whose heartbeats arrive but whose entries do not.

The transport reports the members that large packets do not reach. A node is *cut off* if the
remaining members are no quorum. It is then not ready, and it steps down if the other voters can
elect a leader without it. A leadership transfer cannot work, because the target would first need
the entries. Those entries also give the node the best log, so it does not campaign either, unless
the cluster stays without a leader: all nodes may be cut off, and small writes still work then.

A leader with a witness commits without the follower, so it is cut off only if that fails too.

A follower that cannot forward large writes to the leader is not ready. It asks the leader to probe
its own paths, because the leader may never receive an entry that would reveal them.

Stepping down and not campaigning are always safe, so a wrong result costs at most an election.

Nothing is detected before the first large message. If only a minority is out of the leader's reach,
those followers become stalled (:mod:`anchor.node.monitoring.apply_stall`).
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from anchor.raft import Role

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.events import Events
    from anchor.raft import Raft
    from anchor.transport import Transport

# All in election timeouts.
LEADERLESS_TIMEOUTS = 6  # then a node that is cut off campaigns again
WITNESS_LEADERLESS_TIMEOUTS = 15  # the witness outvotes a better log only after 10
WITNESS_COMMIT_TIMEOUTS = 5  # a leader turns to its witness after 2


class BlackHoleGuard:
    """Acts on the transport's black holes. Call ``poll`` several times per election timeout."""

    def __init__(
        self, raft: Raft, transport: Transport, events: Events, notify: Callable[[str], object]
    ) -> None:
        """``notify`` makes a member call ``probe_voters``, and must not block."""
        self._raft = raft
        self._transport = transport
        self._events = events
        self._notify = notify
        self._was_cut_off = False  # at the last poll
        self._commit_index = 0
        self._committed_ticks = 0  # when this node last committed, or had nothing to commit
        self._leader_ticks = 0  # when it last knew a leader
        self._notified_ticks = 0  # when it last asked the leader to probe
        self.reason = ""  # why the node is not ready, or empty

    def probe_voters(self) -> dict[str, object]:
        """Test the paths to all voters in the background, and return an empty report."""
        for member_id in self._raft.configuration.voters:
            self._transport.suspect_black_hole(member_id)
        return {}

    def poll(self) -> None:
        """Update the readiness and the right to campaign, and step down if that helps."""
        raft, transport = self._raft, self._transport
        self._record_progress()
        voters = raft.configuration.voters | raft.configuration.voters_outgoing
        blocked = set(filter(transport.has_black_hole, voters))
        others = blocked.union(filter(transport.connected, voters))  # blocked ones reconnect often

        is_cut_off = bool(blocked) and self._cannot_commit_with(others - blocked | {raft.id})
        is_stalled = self._timeouts_since(self._committed_ticks) >= 1
        if is_cut_off and (is_stalled or not self._was_cut_off):
            self._make_way_for(others)
        raft.abstains = is_cut_off and self._expects_leader_among(others)
        self._was_cut_off = is_cut_off

        self.reason = _describe(blocked) if is_cut_off or raft.leader_id in blocked else ""
        if raft.leader_id in blocked:
            self._ask_to_probe(raft.leader_id)

    def _record_progress(self) -> None:
        raft = self._raft
        if raft.commit_index != self._commit_index or raft.commit_index == raft.last_log_index:
            self._commit_index, self._committed_ticks = raft.commit_index, raft.now_ticks
        if raft.leader_id is not None:
            self._leader_ticks = raft.now_ticks

    def _cannot_commit_with(self, member_ids: set[str]) -> bool:
        raft = self._raft
        if raft.configuration.is_quorum(member_ids) or raft.sole_holders:
            return False
        # The witness gets some time to help, unless that has failed already.
        if self._was_cut_off or not raft.configuration.is_quorum_with_witness(member_ids):
            return True
        return self._timeouts_since(self._committed_ticks) >= WITNESS_COMMIT_TIMEOUTS

    def _make_way_for(self, others: set[str]) -> None:
        """Step down if these voters can elect a leader. Otherwise this one still serves reads."""
        raft = self._raft
        if raft.role is Role.LEADER and raft.configuration.is_quorum_with_witness(others):
            message = "stepping down, because large packets from this node do not reach a quorum"
            self._events.emit("election", message, logging.WARNING)
            raft.step_down()

    def _expects_leader_among(self, others: set[str]) -> bool:
        """Return False once these voters have had enough time to elect a leader."""
        configuration = self._raft.configuration
        needs_witness = configuration.witness and not configuration.is_quorum(others)
        limit = WITNESS_LEADERLESS_TIMEOUTS if needs_witness else LEADERLESS_TIMEOUTS
        return self._timeouts_since(self._leader_ticks) < limit

    def _ask_to_probe(self, leader_id: str) -> None:
        """Notify the leader, at most once per election timeout."""
        if self._timeouts_since(self._notified_ticks) >= 1:
            self._notified_ticks = self._raft.now_ticks
            self._notify(leader_id)

    def _timeouts_since(self, ticks: int) -> float:
        return (self._raft.now_ticks - ticks) / self._raft.options.election_timeout_ticks


def _describe(blocked: set[str]) -> str:
    return (
        f"large packets from this node do not reach {', '.join(sorted(blocked))}; "
        "check the MTU of the network"
    )
