"""The invariants of a cluster with a witness, and the counters that show what a run reached."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.raft import Configuration
from tests.support.raft.invariants import Checker, CommittedEntries, require

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.raft import WitnessRecord
    from tests.simulation.world.node import Node
    from tests.simulation.world.trace import Trace
    from tests.simulation.world.witness import WitnessStorage


class CommittedWithWitness(CommittedEntries):
    """An entry is committed on a majority of disks, unless the record names holders that have it.

    The check reads the storage, not what the leader believes about it.
    """

    def __init__(self, nodes: Mapping[str, Node], storage: WitnessStorage, trace: Trace) -> None:
        super().__init__(nodes)
        self._storage = storage
        self._trace = trace
        self._checked_index = 0

    def _check_quorum(self, leader: Node, commit: int) -> None:
        raft, log = leader.raft, leader.disk.written
        if raft.configuration.witness is None:
            super()._check_quorum(leader, commit)
            return
        is_current = log.term(commit) == raft.term
        require(is_current, "committed by counting an old term", leader.id, commit)
        self._check_disks(leader, commit, raft.configuration)
        # The step that commits a joint configuration also leaves it.
        for entry in log.configurations[-2:-1]:
            if self._checked_index < entry.index <= commit and entry.term == raft.term:
                self._check_disks(leader, entry.index, Configuration.decode(entry.payload))
        self._checked_index = commit

    def _check_disks(self, leader: Node, commit: int, configuration: Configuration) -> None:
        term = leader.raft.term
        disks = self._holders(commit, term)
        voter_sets = [
            each for each in (configuration.voters, configuration.voters_outgoing) if each
        ]
        if all(2 * len(voters & disks) > len(voters) for voters in voter_sets):
            return
        has_half = all(2 * len(voters & disks) >= len(voters) for voters in voter_sets)
        has_half &= configuration.witness is not None
        require(has_half, "committed without a quorum", leader.id, commit, sorted(disks))
        # A deposed leader can still receive acknowledgements from its own term.
        records = self._storage.records[configuration.witness.id]
        record = next(each for each in reversed(records) if each.term <= term)
        is_recorded = record.term == term and record.holders and disks >= set(record.holder_ids)
        require(is_recorded, "committed without the recorded holders", leader.id, commit, record)
        self._trace.count("witness: commit on half of the disks")
        if configuration.is_joint:
            self._trace.count("witness: joint commit while degraded")


class WitnessSafety(Checker):
    """The record only moves forward, and a leader without a majority has the witness's vote."""

    def __init__(self, nodes: Mapping[str, Node], storage: WitnessStorage, trace: Trace) -> None:
        self._nodes = nodes
        self._storage = storage
        self._trace = trace
        self._leader_terms: set[int] = set()
        self._votes: dict[tuple[int, str], set[str]] = {}  # the voters, by term and candidate
        storage.on_swap = self._check_swap

    def _check_swap(self, node: Node, before: WitnessRecord, after: WitnessRecord) -> None:
        facts = (node.id, before, after)
        holders = " ".join(sorted(after.holder_ids)) or "none"
        self._trace.fault(
            node.id,
            f"witness: term {after.term}, vote {after.voted_for}, floor {after.floor}, "
            f"holders {holders}",
        )
        is_next = (after.witness_id, after.version) == (before.witness_id, before.version + 1)
        require(is_next, "the record skipped a version", *facts)
        require(after.term >= before.term, "the witness's term decreased", *facts)
        keeps_vote = after.term > before.term or before.voted_for in {None, after.voted_for}
        require(keeps_vote, "the witness changed its vote", *facts)
        require(after.floor >= before.floor, "the floor decreased", *facts)
        if bool(after.holders) != bool(before.holders):
            self._trace.count("witness: degraded" if after.holders else "witness: restored")

    def changed(self, server: Node) -> None:
        """Collect the votes, and check those of a new leader."""
        raft = server.raft
        if raft.voted_for is not None:
            self._votes.setdefault((raft.term, raft.voted_for), set()).add(server.id)
        if not server.is_leader or raft.term in self._leader_terms:
            return
        self._leader_terms.add(raft.term)
        configuration, voters = raft.configuration, self._votes[raft.term, server.id]
        if configuration.witness is None or configuration.is_quorum(voters):
            return
        records = self._storage.records[configuration.witness.id]
        has_vote = any((each.term, each.voted_for) == (raft.term, server.id) for each in records)
        require(has_vote, "elected without a quorum", server.id, raft.term, sorted(voters))
        self._trace.count("witness: elected")
