"""Records a core's use of its witness as steps of ``Witness.tla``.

Reads are recorded too, and so are leases while there is a witness, whose holders confirm them. The
servers that support each one are derived from the rounds that were sent and acknowledged, and not
from the core's own decision.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence

from anchor.raft import AppendEntries, Configuration, Message, ReadState, Role, WitnessRecord
from tests.tla.recording import RecordedCore, disk_name


def describe(record: WitnessRecord) -> dict[str, object]:
    """Return a record with the specification's fields. ``vote`` is still only a member ID."""
    return {
        "id": record.witness_id,
        "version": record.version,
        "term": record.term,
        "vote": record.voted_for,
        "floor": list(record.floor),
        "holders": [disk_name(*holder) for holder in record.holders],
    }


class RecordedWitnessCore(RecordedCore):
    """A core that records all its steps. Without a witness, it adds only the reads."""

    def __init__(self, *arguments, **keywords) -> None:
        super().__init__(*arguments, **keywords)
        self._observed: WitnessRecord | None = None
        self._is_confirming = False
        self._sent_ticks: dict[int, int] = {}  # when each round of this term was first sent
        self._sent_round = 0
        self._read: tuple[Hashable, int] | None = None  # a context, and the last round before it
        self._lease: list[str] = []  # the servers in the last recorded use of the lease
        self._reconfigured_ticks = 0

    # ----------------------------------------------------------------- the record

    def on_witness_read(self, record: WitnessRecord) -> WitnessRecord | None:
        self._observe(record)
        written = super().on_witness_read(record)
        if written is not None:
            self._lease = []
            action = "record holders" if self.role is Role.LEADER else "ask for vote"
            self._record(action, record=describe(written))
        return written

    def on_witness_written(self, record: WitnessRecord) -> None:
        self._record("confirm", record=describe(record))
        self._observe(record)
        self._is_confirming = True
        super().on_witness_written(record)
        self._is_confirming = False

    def _observe(self, record: WitnessRecord) -> None:
        self._record_proposals()
        if record != self._observed:
            self._observed = record
            self._record("observe", record=describe(record))

    # ----------------------------------------------------------------- elections and commits

    def become_leader(self) -> None:
        self._sent_ticks, self._sent_round, self._read, self._lease = {}, 0, None, []
        super().become_leader()

    def _election_action(self) -> str:
        return "become leader with witness" if self._is_confirming else "become leader"

    def _commit_action(self, index: int) -> str:
        leader = self._leader
        if leader is not None and self.configuration.quorum_value(leader.match_index_of) < index:
            return "commit with holders" if self.configuration.witness else "commit"
        return super()._commit_action(index)

    # ----------------------------------------------------------------- reads and leases

    def send(self, message: Message) -> None:
        if isinstance(message, AppendEntries):
            self._sent_round = message.read_round
            self._sent_ticks.setdefault(message.read_round, self.now_ticks)
        super().send(message)

    def read_index(self, context: Hashable) -> None:
        """Start a read. Of the reads that overlap, only the first is recorded."""
        if self.role is Role.LEADER and self._read is None:
            self._read = (context, self._sent_round)
            self._record("begin read")
        super().read_index(context)

    def complete_reads(self, reads: Sequence[ReadState]) -> None:
        for read in reads:
            if self._read is not None and read.context == self._read[0]:
                (_, before), self._read = self._read, None
                self._record_proposals()
                self._record("serve read", index=read.index, servers=self._acking(before.__lt__))
        super().complete_reads(reads)

    def activate_configuration(self, index: int, configuration: Configuration) -> None:
        self._reconfigured_ticks, self._lease = self.now_ticks, []
        super().activate_configuration(index, configuration)

    def lease_valid(self) -> bool:
        """Return whether there is a lease. One from an earlier configuration is not recorded."""
        is_valid = super().lease_valid()
        expired_ticks = self.now_ticks - self.options.lease_ticks
        if is_valid and self.configuration.witness and self._reconfigured_ticks < expired_ticks:
            servers = self._acking(lambda round_: self._sent_ticks.get(round_, 0) > expired_ticks)
            if servers != self._lease:
                self._lease = servers
                self._record("use lease", servers=servers)
        return is_valid

    def _acking(self, is_recent: Callable[[int], bool]) -> list[str]:
        """Return this leader, and the servers that have acknowledged a recent round."""
        members = self.configuration.members
        return [self._name] + [
            disk_name(member_id, members[member_id].incarnation)
            for member_id, progress in self.progress.items()
            if is_recent(progress.acked_round)
        ]
