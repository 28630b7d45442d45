"""Finds out whether a silent leader or follower is gone or merely slow.

When the leader's stream ends or a heartbeat is overdue, a follower opens a TCP connection to the
leader's peer port. The leader's kernel accepts it even while the process is paused or overloaded,
and the follower then keeps its random election timeout. Otherwise it reports the leader as
unreachable. :mod:`anchor.raft.elections` explains why a wrong report is safe. But wrong reports
from a majority cost an election, so a probe that times out does not count in two cases:

* The leader's next message is not long overdue. An idle leader is silent for a heartbeat interval
  anyway, so the outage may have only just begun.
* An earlier probe was accepted, and no election timeout has passed. The kernel stops responding
  once the accept backlog of a paused process is full.

``LeaderProbe`` uses no greenlets or clocks, so the simulation runs it too.

A local error, such as a lack of files, ports or a route, says nothing about the leader and is
ignored. So is a timeout while the leader's bytes still arrive on a congested link. After an outage
of the whole network, a pre-vote can be faster than the probe that would have ended the alarm.

A proxy accepts connections for a dead leader too. After the end of a stream, a connection that is
closed at once therefore counts as refused. If the proxy keeps it open, the random timeout applies.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from anchor.raft import Role
from anchor.transport import ProbeResult

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.raft import Raft
    from anchor.transport import Transport


class LeaderProbe:
    """Probes a silent leader repeatedly, until its process has exited or the silence ends.

    ``on_unreachable`` gets a message for the log. The core may then have work, and a shorter timer.
    """

    def __init__(
        self,
        raft: Raft,
        transport: Transport,
        advance_clock: Callable[[], None] = lambda: None,
        on_unreachable: Callable[[str], None] = lambda _message: None,
    ) -> None:
        self._raft = raft
        self._transport = transport
        self._advance_clock = advance_clock
        self._on_unreachable = on_unreachable
        options = raft.options
        self.silence_ticks = max(1.25 * options.heartbeat_ticks, options.election_timeout_ticks / 4)
        self._contact_ticks = self._previous_contact_ticks = 0
        self._silence: _Silence | None = None

    def on_contact(self) -> None:
        """End the silence. Call this after the core has handled a message from the leader."""
        self._silence = None
        if (ticks := self._raft.leader_contact_ticks) != self._contact_ticks:
            self._previous_contact_ticks, self._contact_ticks = self._contact_ticks, ticks

    def poll(self) -> None:
        """Start a probe if one is due. Call this at least once per heartbeat interval."""
        if self._raft.now_ticks - self._raft.leader_contact_ticks >= self.silence_ticks:
            self.on_silence()

    def on_silence(self) -> None:
        """Start a probe, unless one is running. Call this ``silence_ticks`` after a contact."""
        silence = self._current_silence()
        if silence is not None and silence.needs_probe:
            silence.needs_probe = False
            self._transport.probe(silence.leader_id, partial(self._on_result, silence))

    def on_stream_ended(self, member_id: str) -> None:
        """Probe at once if the stream was the leader's, whose process may be exiting."""
        if member_id != self._raft.leader_id:
            return
        self._silence = None  # the result of a running probe is outdated
        if silence := self._current_silence():
            silence.has_stream_ended = True
            silence.needs_probe = False
            self._transport.probe(member_id, partial(self._on_result, silence), awaits_close=True)

    def _current_silence(self) -> _Silence | None:
        """Return the state since the last contact, or None unless this is a voting follower."""
        raft = self._raft
        is_voter = raft.role is Role.FOLLOWER and raft.has_vote_in(raft.configuration)
        if not is_voter or raft.leader_id is None:
            return None
        if raft.leader_contact_ticks != self._contact_ticks:
            self.on_contact()
        if self._silence is None:
            interval_ticks = self._contact_ticks - self._previous_contact_ticks
            due_ticks = self._contact_ticks + min(interval_ticks, raft.options.heartbeat_ticks)
            self._silence = _Silence(raft.leader_id, due_ticks + int(self.silence_ticks))
        return self._silence

    def _on_result(self, silence: _Silence, result: ProbeResult) -> None:
        raft = self._raft
        self._advance_clock()
        if silence is not self._current_silence():
            return
        # After an exit, only a proxy or a new process, which does not lead, could accept a probe.
        has_exited = silence.has_stream_ended and result is ProbeResult.FAILED
        silence.needs_probe = not has_exited
        if result is ProbeResult.ACCEPTED:
            silence.deadline_ticks = self._contact_ticks + raft.options.election_timeout_ticks
            silence.is_reported = False
            raft.set_leader_reachable(True)
        elif result is ProbeResult.FAILED:
            self._report(silence, "fail")
        elif result is ProbeResult.TIMED_OUT:
            if raft.now_ticks >= silence.deadline_ticks:
                self._report(silence, "time out")
            self.on_silence()  # the network may recover before the election starts

    def _report(self, silence: _Silence, symptom: str) -> None:
        if not silence.is_reported:
            silence.is_reported = True
            self._on_unreachable(f"connections to the leader, {silence.leader_id}, {symptom}")
            self._raft.set_leader_reachable(False)


@dataclass(slots=True)
class _Silence:
    """What a follower has found out since the leader's last message."""

    leader_id: str
    deadline_ticks: int  # from then on, a probe that times out counts
    needs_probe: bool = True
    has_stream_ended: bool = False
    is_reported: bool = False


class FollowerProbe:
    """Probes the voters whose connection has just been lost. Does nothing without a witness.

    Without one of two voters, nothing commits until the leader has recorded the failure in the
    witness. Silence proves little, so the Raft core waits most of an election timeout before it
    does that. A refused connection shows that the follower was stopped or has crashed, and ends the
    wait. A wrong result is harmless: the cluster is then degraded until the follower's next
    response.
    """

    def __init__(
        self,
        raft: Raft,
        transport: Transport,
        election_timeout_seconds: float,
        wake: Callable[[], None],
    ) -> None:
        self._raft = raft
        self._transport = transport
        self._election_timeout_seconds = election_timeout_seconds
        self._wake = wake
        self._probing: set[str] = set()

    def poll(self) -> None:
        """Start the probes that are due. Call this on each heartbeat and lost connection.

        One probe is not enough, because a killed process keeps its port while it releases memory.
        """
        raft = self._raft
        if raft.configuration.witness is None or raft.sole_holders:
            return
        for member_id in raft.progress.keys() & raft.configuration.voters - self._probing:
            if self._has_just_disconnected(member_id):
                self._probing.add(member_id)
                self._transport.probe(member_id, partial(self._on_result, member_id))

    def _has_just_disconnected(self, member_id: str) -> bool:
        silent_seconds = self._transport.silent_seconds(member_id)
        is_recent = silent_seconds is not None and silent_seconds < self._election_timeout_seconds
        return is_recent and not self._transport.connected(member_id)

    def _on_result(self, member_id: str, result: ProbeResult) -> None:
        self._probing.discard(member_id)
        has_failed = result in {ProbeResult.FAILED, ProbeResult.NO_NETWORK}
        if has_failed and not self._transport.connected(member_id):
            self._raft.expect_response(member_id)
            self._wake()
