"""One member's access to the witness: reads, swaps, timeouts, and trust in the record.

Every swap follows a read, and one request is outstanding at a time. The member's role decides what
to write, each time that a trusted record has been read.
"""

from __future__ import annotations

from enum import Enum
from typing import TYPE_CHECKING

from anchor.raft.interface import Role, WitnessRequest
from anchor.raft.witness.record import WitnessRecord

if TYPE_CHECKING:
    from anchor.raft.configuration import Witness
    from anchor.raft.raft import Raft


class WitnessState(Enum):
    """What a member last found out about the witness."""

    UNKNOWN = "unknown"
    OK = "ok"
    UNREACHABLE = "unreachable"
    MISSING = "missing"
    DAMAGED = "damaged"
    FOREIGN = "foreign"
    ROLLED_BACK = "rolled_back"  # lasts until the witness is reset
    FENCED = "fenced"  # lasts until the witness is reset


FINAL_STATES = frozenset({WitnessState.ROLLED_BACK, WitnessState.FENCED})
RIVAL_STATES = FINAL_STATES | {WitnessState.FOREIGN}  # another member could be serving


class WitnessClient:
    """Issues a member's requests to the witness of its latest configuration; see duty 14."""

    def __init__(self, core: Raft) -> None:
        self._core = core
        self._options = core.options
        self._witness: Witness | None = None
        self.state = WitnessState.UNKNOWN
        self.error = ""  # the reason for any state other than UNKNOWN and OK
        self.record: WitnessRecord | None = None  # the newest trusted one
        self.request: WitnessRequest | None = None  # for the next Ready
        self._number = 0
        self._outstanding: WitnessRequest | None = None
        self._written: WitnessRecord | None = None  # what the last swap writes
        self._elapsed_ticks = 0  # since the last request or response

    def configuration_changed(self, witness: Witness | None) -> None:
        """Start afresh with another witness. A removal alone may yet be truncated."""
        if witness != self._witness:
            self._witness = witness
            self.request = self._outstanding = None
            if self.record is None or self._is_obsolete(self.record):
                self.record, self.state, self.error = None, WitnessState.UNKNOWN, ""

    def _is_obsolete(self, record: WitnessRecord) -> bool:
        return self._witness is not None and record.witness_id != self._witness.id

    def remember(self, record: WitnessRecord, *, is_rolled_back: bool = False) -> None:
        """Restore ``record`` and the state ROLLED_BACK after a restart."""
        if not self._is_obsolete(record):
            self.record = record
            if is_rolled_back:
                self._fail(WitnessState.ROLLED_BACK, "an older copy replaced the record")

    @property
    def awaited(self) -> tuple[str, ...]:
        """The holders, if this member tries to become leader and cannot without one of them."""
        core, record = self._core, self.record
        if core.role is not Role.PRE_CANDIDATE or record is None:
            return ()
        is_stale = record.needs_holder_vote(core.log.last_term) and not self.has_holder({core.id})
        return record.holder_ids if is_stale else ()

    def has_holder(self, member_ids: set[str]) -> bool:
        """Return whether the record names one of these members, with its current data directory."""
        configuration = self._core.configuration
        return self.record is not None and any(
            member_id in member_ids and configuration.has_incarnation(member_id, incarnation)
            for member_id, incarnation in self.record.holders
        )

    def tick(self) -> None:
        """Time out the outstanding request, or start the periodic read."""
        self._elapsed_ticks += 1
        options = self._options
        if self._outstanding is not None:
            if self._elapsed_ticks >= options.witness_timeout_ticks:
                self.on_error(self._outstanding.number, "the request timed out")
            return
        is_settled = self.state is WitnessState.OK and not (self.record and self.record.holders)
        interval = options.witness_check_ticks if is_settled else options.election_timeout_ticks
        if self._elapsed_ticks >= interval or self.state is WitnessState.UNKNOWN:
            self.refresh()

    def hurry(self) -> None:
        """Read the record as soon as is reasonable, because the member needs the witness."""
        is_retry_due = self._elapsed_ticks >= 2 * self._options.heartbeat_ticks
        if self.state is WitnessState.OK or (
            self.state is WitnessState.UNREACHABLE and is_retry_due
        ):
            self.refresh()

    def refresh(self) -> None:
        """Read the record now, unless a request is outstanding or could change nothing."""
        if self._witness and self._outstanding is None and self.state not in FINAL_STATES:
            self._send(self._witness)

    def _send(self, witness: Witness, data: bytes | None = None, tag: str = "") -> None:
        self._number += 1
        self._elapsed_ticks = 0
        self.request = self._outstanding = WitnessRequest(self._number, witness, data, tag)

    def on_read(self, number: int, data: bytes | None, tag: str) -> None:
        """Handle the result of a read. ``data`` is None if there is no record."""
        request = self._complete(number)
        if request is None or (record := self._verify(request.witness, data)) is None:
            return
        self.record = record
        core = self._core
        if record.term > core.term:
            core.become_follower(record.term, None)
        self._written = core.on_witness_read(record)
        if self._written is not None:
            self._send(request.witness, self._written.encode(), tag)
        # Storage that can be read but not written stays unreachable until a swap completes.
        if self._written is None or self.state is not WitnessState.UNREACHABLE:
            self.state, self.error = WitnessState.OK, ""

    def on_swapped(self, number: int, is_swapped: bool) -> None:  # noqa: FBT001 - a single flag
        """Handle the result of a swap. After a conflict, the role asks again if it needs to."""
        if self._complete(number) is None:
            return
        self.state, self.error = WitnessState.OK, ""
        if is_swapped and self._written is not None:
            self.record = self._written
            self._core.on_witness_written(self._written)

    def on_error(self, number: int, reason: str) -> None:
        """Handle a failed request. A failed swap may still take effect."""
        if self._complete(number) is not None:
            self._fail(WitnessState.UNREACHABLE, reason)

    def _complete(self, number: int) -> WitnessRequest | None:
        """Return the request that a response belongs to, or None if it was abandoned."""
        request = self._outstanding
        if request is None or request.number != number:
            return None
        self._outstanding, self._elapsed_ticks = None, 0
        return request

    def _verify(self, witness: Witness, data: bytes | None) -> WitnessRecord | None:
        """Return the record if it can be trusted. Otherwise record why not."""
        if data is None:
            self._fail(WitnessState.MISSING, "there is no record")
            return None
        try:
            record = WitnessRecord.decode(data)
        except ValueError as error:
            self._fail(WitnessState.DAMAGED, f"the record is damaged: {error}")
            return None
        if record.witness_id != witness.id:
            reason = f"the record belongs to another witness, of cluster {record.cluster_id}"
            self._fail(WitnessState.FOREIGN, reason)
        elif record.is_fenced:
            self._fail(WitnessState.FENCED, "the cluster was recovered from another member's data")
        elif self.record is not None and record.precedes(self.record):
            versions = f"version {record.version} does not follow version {self.record.version}"
            self._fail(WitnessState.ROLLED_BACK, f"an older copy replaced the record: {versions}")
        else:
            return record
        return None

    def _fail(self, state: WitnessState, error: str) -> None:
        self.state, self.error = state, error
        if state in RIVAL_STATES and self._core.sole_holders:
            self._core.step_down()
