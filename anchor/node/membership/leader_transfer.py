"""Transfers leadership to another voter (thesis §3.10)."""

from __future__ import annotations

import math
import time
from typing import TYPE_CHECKING

import gevent

from anchor.raft import NotLeader, RejectedError, Role
from anchor.replica.errors import (
    NOT_A_VOTER,
    QUORUM_WOULD_BE_LOST,
    TRANSFER_FAILED,
    TRANSFER_IN_PROGRESS,
    UNREACHABLE,
    MembershipError,
)

if TYPE_CHECKING:
    from collections.abc import Collection

    from anchor.node.membership.coordinator import ChangeCoordinator

POLL_SECONDS = 0.01
SAME_SITE_SECONDS = 0.005  # differences between shorter round trips are mostly noise


class LeaderTransfer:
    """Makes another voter the leader."""

    def __init__(self, coordinator: ChangeCoordinator, election_timeout_seconds: float) -> None:
        self._coordinator = coordinator
        self._raft = coordinator.raft
        self._transport = coordinator.transport
        self._election_timeout_seconds = election_timeout_seconds

    def transfer_to_best(self, grace_seconds: float, among: Collection[str] | None = None) -> None:
        """As leader, transfer leadership to the best voter and wait until it is elected.

        This node is still the leader on return if the grace period ends or there is no candidate.
        """
        raft = self._raft
        if raft.role is not Role.LEADER:
            return
        deadline = time.monotonic() + grace_seconds
        self._attempt_transfer(deadline, among)
        # The successor may need this node's vote, which counts only once it is synced. Stopping
        # earlier could leave the cluster without a leader for an election or two.
        while (
            raft.leader_id is None and self._any_voter_reachable() and time.monotonic() < deadline
        ):
            gevent.sleep(POLL_SECONDS)

    def _attempt_transfer(self, deadline: float, among: Collection[str] | None) -> None:
        """Retry the transfer until it succeeds, the deadline passes or no candidate is left."""
        raft = self._raft
        while raft.role is Role.LEADER and time.monotonic() < deadline:
            candidate = self._best_candidate(among)
            if candidate is None:
                return
            if raft.transferring_to is None:
                self._coordinator.events.emit("election", f"transferring leadership to {candidate}")
                try:
                    raft.transfer_leadership(candidate)
                except RejectedError:
                    return
                self._coordinator.wake()
            gevent.sleep(POLL_SECONDS)

    def transfer_for_disk_space(self, grace_seconds: float) -> None:
        """As leader, yield to a voter with more disk space, stepping down if the transfer fails.

        Without such a voter this node remains the leader, because it can still serve reads and
        deletions. It also remains the leader while that voter lacks entries and cannot be elected.
        """
        raft = self._raft
        with_more_space = [
            voter
            for voter, progress in raft.progress.items()
            if progress.free_space > raft.free_space
        ]
        self.transfer_to_best(grace_seconds, with_more_space)
        candidate = self._best_candidate(with_more_space)
        if (
            raft.role is Role.LEADER
            and candidate is not None
            and raft.progress[candidate].match_index == raft.last_log_index
        ):
            raft.step_down()
            self._coordinator.wake()

    def check_successor(self, voters: Collection[str]) -> None:
        """Before the leader leaves, raise MembershipError if all these voters' disks are full."""
        progress = self._raft.progress
        if not any(voter in progress and progress[voter].has_space for voter in voters):
            raise MembershipError(
                "none of the remaining voters has free disk space",
                QUORUM_WOULD_BE_LOST,
            )

    def _any_voter_reachable(self) -> bool:
        """Return whether any other voter is reachable."""
        raft = self._raft
        return any(map(self._transport.connected, raft.configuration.voters - {raft.id}))

    def _best_candidate(self, among: Collection[str] | None = None) -> str | None:
        """Return the best other connected voter, or None. ``among`` restricts the choice."""
        raft = self._raft
        candidates = [
            voter
            for voter in raft.progress
            if voter in raft.configuration.voters
            and voter != raft.id
            and (among is None or voter in among)
            and self._transport.connected(voter)
        ]
        return max(candidates, key=self._rank, default=None)

    def _rank(self, voter: str) -> tuple[int, int, float, int, str]:
        """Prefer free disk space, then having all committed entries, then a short round trip.

        Writes pause until the successor has the whole log, so a near voter that lags is no better.
        Uncommitted entries only break a tie, because under load some are always in flight.
        """
        progress = self._raft.progress[voter]
        committed = min(progress.match_index, self._raft.commit_index)
        distance = max(SAME_SITE_SECONDS, self._transport.rtt_bound_seconds(voter) or math.inf)
        return progress.free_space, committed, -distance, progress.match_index, voter

    def transfer_as_leader(self, member_id: str, deadline: float) -> None:
        """Transfer leadership to this voter, or to the best one if ``member_id`` is empty.

        Returns once the target leads. Raises NotLeader if this node lost leadership before the
        transfer began, or a NodeError.
        """
        raft = self._raft
        if member_id == raft.id:
            return
        target = member_id or self._best_candidate()
        if target is None:
            raise MembershipError("no other voter can be reached to take over", UNREACHABLE)
        if target not in raft.configuration.voters:
            raise MembershipError(f"{target} is not a voter of this cluster", NOT_A_VOTER)
        if not self._transport.connected(target):
            raise MembershipError(f"{target} cannot be reached", UNREACHABLE)
        if raft.progress[target].free_space < raft.free_space:
            raise MembershipError(f"the disk of {target} is full", TRANSFER_FAILED)
        self._start_transfer(target)
        # The Raft core aborts the transfer after one election timeout and remains the leader.
        give_up_at = min(deadline, time.monotonic() + 2 * self._election_timeout_seconds)
        while raft.leader_id != target:
            aborted = raft.role is Role.LEADER and raft.transferring_to is None
            elected_another = raft.leader_id not in {None, raft.id, target}
            if aborted or elected_another or time.monotonic() >= give_up_at:
                outcome = f"{raft.leader_id} is the leader" if raft.leader_id else "no leader yet"
                raise MembershipError(f"{target} did not take over: {outcome}", TRANSFER_FAILED)
            gevent.sleep(POLL_SECONDS)

    def _start_transfer(self, target: str) -> None:
        raft = self._raft
        if raft.transferring_to not in {None, target}:
            raise MembershipError(
                f"a transfer to {raft.transferring_to} is in progress", TRANSFER_IN_PROGRESS
            )
        if raft.transferring_to is None:
            try:
                raft.transfer_leadership(target)
            except NotLeader:
                raise
            except RejectedError as error:
                raise MembershipError(str(error), TRANSFER_FAILED) from None
            self._coordinator.events.emit(
                "election", f"transferring leadership to {target} on request"
            )
            self._coordinator.wake()
