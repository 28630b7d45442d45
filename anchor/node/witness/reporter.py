"""Emits one event, which is also a log line, for each change in the state of the witness."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from anchor.conventions.quorum import WITNESS_ADVICE, WitnessStatus
from anchor.node.witness_status import holders_of, is_current, state_of, waiting_reason
from anchor.raft import WitnessState

if TYPE_CHECKING:
    from anchor.node.events import Events
    from anchor.raft import Raft, Witness

UNTRUSTED = {
    WitnessState.MISSING: "is missing",
    WitnessState.DAMAGED: "is damaged",
    WitnessState.FOREIGN: "belongs to another cluster or witness",
    WitnessState.ROLLED_BACK: "was rolled back",
    WitnessState.FENCED: "was disabled by 'recover' on another member",
}
"""The states that only a reset ends, and what they say about the record."""


class WitnessReporter:
    """Compares the core's state with the one that was last reported."""

    def __init__(self, raft: Raft, events: Events, flag_location: str, lost_advice: str) -> None:
        """``lost_advice`` says what to do if the node that this one waits for is lost."""
        self._lost_advice = lost_advice
        self._was_slow = False
        self._raft = raft
        self._events = events
        self._flag_location = flag_location
        self._witness: Witness | None = None
        self._state = WitnessState.UNKNOWN
        self._holders: list[str] = []
        self._waiting_reason = ""
        self._compared_location = flag_location

    def poll(self, latency_seconds: float | None = None, write_error: str = "") -> None:
        """Report what has changed since the last call. Never switches greenlets."""
        self._report_configuration()
        self._report_ignored_flag()
        if self._witness is not None:
            self._report_state(self._witness.location, *state_of(self._raft, write_error))
        self._report_holders()
        self._report_waiting()
        slowness = WitnessStatus(latency_seconds=latency_seconds or 0.0).slowness
        if slowness and not self._was_slow:
            self._emit(slowness, logging.WARNING, "slow")
        self._was_slow = bool(slowness)

    def _report_configuration(self) -> None:
        before, witness = self._witness, self._raft.configuration.witness
        if witness == before:
            return
        self._witness, self._state = witness, WitnessState.UNKNOWN
        if witness is not None:
            message = f"the witness is at {witness.location}"
            self._events.emit("membership", message, witness="configured")
        elif before is not None:
            message = f"the witness at {before.location} was removed"
            self._events.emit("membership", message, witness="removed")

    def _report_ignored_flag(self) -> None:
        raft, configuration = self._raft, self._raft.configuration
        # A node that is catching up passes through old configurations.
        if not (self._flag_location and configuration.had_witness and is_current(raft)):
            return
        location = self._witness.location if self._witness else configuration.next_witness
        if location not in {self._compared_location, self._flag_location}:
            actual = f"is at {location}" if location else "was removed"
            message = (
                f"--witness {self._flag_location} is ignored, because the cluster's witness "
                f"{actual}; correct the option, or move the witness with 'witness set LOCATION'"
            )
            self._events.emit("membership", message, logging.WARNING, witness="ignored")
        self._compared_location = location

    def _report_state(self, location: str, state: WitnessState, error: str) -> None:
        before = self._state
        if state in {before, WitnessState.UNKNOWN}:
            return
        self._state = state
        if state is WitnessState.UNREACHABLE:
            message = (
                f"the witness at {location} is unreachable: {error}; "
                "it cannot help with a failover until it is back"
            )
            self._emit(message, logging.WARNING, state.value)
        elif state in UNTRUSTED:
            advice = WITNESS_ADVICE[state.value]
            message = f"the witness record at {location} {UNTRUSTED[state]}, and is not trusted"
            self._emit(f"{message}; {advice}", logging.ERROR, state.value)
        elif before is not WitnessState.UNKNOWN:
            self._emit(f"the witness at {location} is available again", logging.INFO, state.value)

    def _report_holders(self) -> None:
        before, self._holders = self._holders, holders_of(self._raft)
        if self._holders == before:
            return
        if self._holders:
            message = f"the cluster is degraded: writes are only on {' and '.join(self._holders)}"
            self._emit(message, logging.WARNING, "degraded")
        else:
            message = "redundancy is restored: writes are on a majority of the nodes again"
            self._emit(message, logging.INFO, "restored")

    def _report_waiting(self) -> None:
        reason = waiting_reason(self._raft)
        if reason and reason != self._waiting_reason:
            message = (
                f"{reason}; start that node. If its data is lost for good, {self._lost_advice}"
            )
            self._emit(message, logging.WARNING, "waiting")
        if reason or self._raft.leader_id is not None:
            self._waiting_reason = reason

    def _emit(self, message: str, level: int, change: str) -> None:
        self._events.emit("node", message, level, witness=change)
