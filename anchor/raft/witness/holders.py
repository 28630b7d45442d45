"""The leader's side of the witness: which members to record as holders, and when to rely on them.

A :class:`Holders` belongs to one term of leadership, so nothing that it has recorded outlasts it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.raft.witness.client import RIVAL_STATES, WitnessState
from anchor.raft.witness.health import FollowerHealth

if TYPE_CHECKING:
    from collections.abc import Collection

    from anchor.raft.leader import Leader
    from anchor.raft.raft import Raft
    from anchor.raft.witness.record import WitnessRecord

NOBODY: frozenset[str] = frozenset()


class Holders:
    """Keeps the record in line with the voters' health.

    ``in_use`` has the holders that commit and confirm reads without a majority. It is empty while a
    majority is healthy, even if the record still names them: the leader can then return to them
    without the witness.
    """

    def __init__(self, core: Raft, leader: Leader) -> None:
        self._core = core
        self._leader = leader
        self.in_use = NOBODY
        self._health: dict[str, FollowerHealth] = {}
        self._attempt: WitnessRecord | None = None  # the last record that this leader has sent
        self._confirmed: WitnessRecord | None = None  # the same, once the swap has succeeded

    def configuration_changed(self) -> None:
        """Watch the current followers, and stop using holders that are no longer valid."""
        previous, self._health = self._health, {}
        if self._core.configuration.witness is not None:
            for member_id, progress in self._leader.progress.items():
                health = previous.get(member_id)
                if health is None or health.progress is not progress:
                    health = FollowerHealth(progress, self._core.options)
                self._health[member_id] = health
        self._choose()

    def expect_response(self, member_id: str, after_round: int, ticks: int) -> None:
        """Fail a follower unless it acknowledges a later round within ``ticks``."""
        if member_id in self._health:
            self._health[member_id].expect_response(after_round, ticks)
            self._update()

    def tick(self) -> None:
        """Advance by one tick."""
        for health in self._health.values():
            health.tick(self._core.log.persisted_index, self._core.free_space)
        self._update()

    def suffice_within(self, member_ids: Collection[str]) -> bool:
        """Return whether these members can commit, because they include the holders in use."""
        return bool(self.in_use) and bool(
            self._core.configuration.quorum_value_with(self.in_use, member_ids.__contains__)
        )

    def keep_leading_with(self, member_ids: Collection[str]) -> bool:
        """Return whether these members can commit, now or after one write to a working witness."""
        core = self._core
        return self.suffice_within(member_ids) or (
            core.witness.state is WitnessState.OK
            and core.configuration.is_quorum_with_witness(member_ids)
        )

    def next_record(self, record: WitnessRecord) -> WitnessRecord | None:
        """Return what to replace the record with, if anything. Its term is not a later one."""
        holders = self._due_holders()
        if holders is None:
            return None
        self._confirmed = None  # the swap may take effect even if it reports a failure
        self._choose()
        members = self._core.configuration.members
        self._attempt = record.with_holders(
            self._core.term, self._floor_index, ((i, members[i].incarnation) for i in holders)
        )
        return self._attempt

    def on_written(self, record: WitnessRecord) -> None:
        """Handle a successful swap, which may be from before this term of leadership."""
        if record is self._attempt:
            self._confirmed = record
            self._update()

    @property
    def _floor_index(self) -> int:
        return max(self._core.commit_index, self._leader.first_index)

    def _due_holders(self) -> frozenset[str] | None:
        """Return the holders to record now, or None to leave the record alone.

        The holders, or a majority, must already have the floor. Otherwise a crash could leave no
        member that can be elected.
        """
        core, healthy, match_index_of = self._core, self._healthy(), self._leader.match_index_of
        configuration, record = core.configuration, core.witness.record
        if configuration.is_quorum(healthy):
            is_ready = configuration.quorum_value(match_index_of) >= self._floor_index
            # An unconfirmed swap could still record holders, unless another one overtakes it.
            is_due = self._attempt is not self._confirmed or (record and record.holders)
            return NOBODY if is_ready and is_due else None
        if self.suffice_within(healthy) or not configuration.is_quorum_with_witness(healthy):
            return None
        return healthy if min(map(match_index_of, healthy)) >= self._floor_index else None

    def _update(self) -> None:
        self._choose()
        if self._due_holders() is not None:
            self._core.witness.hurry()
        if self.in_use:
            self._leader.confirm_reads()
            self._leader.advance_commit()

    def _choose(self) -> None:
        if self._core.witness.state in RIVAL_STATES:
            self._confirmed = None
        holders = self._recorded()
        if holders and self._core.configuration.is_quorum(self._healthy()):
            holders = NOBODY
        if self.in_use and holders != self.in_use:
            self._leader.end_lease()
        self.in_use = holders

    def _recorded(self) -> frozenset[str]:
        """Return the holders that this leader knows to be in the record of the current witness."""
        core, record = self._core, self._confirmed
        configuration = core.configuration
        if record is None or configuration.witness is None:
            return NOBODY
        is_valid = record.witness_id == configuration.witness.id and all(
            configuration.has_incarnation(*holder) for holder in record.holders
        )
        return frozenset(record.holder_ids) if is_valid else NOBODY

    def _healthy(self) -> frozenset[str]:
        members = (i for i, health in self._health.items() if health.is_healthy)
        return frozenset(filter(self._core.configuration.has_vote, (self._core.id, *members)))
