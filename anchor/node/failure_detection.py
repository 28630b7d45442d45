"""Finds out whether a silent leader or follower is gone or merely slow."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from anchor.raft import Role
from anchor.transport import ProbeResult

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.raft import Raft
    from anchor.transport import Transport


# Finds out whether a silent leader is gone or merely slow.
#
# A follower that misses a heartbeat opens a TCP connection to the leader's peer port. The leader's
# kernel accepts it even while the process is paused or overloaded, and the follower then keeps its
# random election timeout. If the connection is refused, or the host does not respond, the follower
# campaigns as early as the leader lease allows. :mod:`anchor.raft.elections` explains why a wrong
# result is harmless.
#
# The module uses no greenlets or clocks, so the simulation runs it too.


class LeaderProbe:
    """Probes a silent leader repeatedly, until a connection is refused or the silence ends."""

    def __init__(self, raft: Raft, transport: Transport) -> None:
        self._raft = raft
        self._transport = transport
        options = raft.options
        self._silence_ticks = max(
            options.heartbeat_ticks * 3 // 2, options.election_timeout_ticks // 4
        )
        self._probed_contact = -1  # the tick of the last contact, while ``poll`` must not probe

    def poll(self) -> None:
        """Start a probe if one is due. Call this at least once per heartbeat interval."""
        contact = self._raft.leader_contact_ticks
        is_silent = self._raft.now_ticks - contact >= self._silence_ticks
        if is_silent and contact != self._probed_contact:
            self._probed_contact = contact
            self._probe(contact)

    def _probe(self, contact: int) -> None:
        raft = self._raft
        if raft.role is Role.FOLLOWER and raft.leader_id is not None:
            self._transport.probe(raft.leader_id, partial(self._on_result, contact))

    def _on_result(self, contact: int, result: ProbeResult) -> None:
        if contact != self._raft.leader_contact_ticks:
            return  # a message from a leader has arrived meanwhile
        self._raft.set_leader_reachable(result is ProbeResult.ACCEPTED)
        if result is ProbeResult.TIMED_OUT:
            self._probe(contact)  # the network may recover before the election timeout
        elif result is ProbeResult.ACCEPTED:
            self._probed_contact = -1  # a killed process keeps its port while it releases memory


# Lets a leader with a witness continue at once without a follower whose process has exited.
#
# Without one of two voters, nothing commits until the leader has recorded the failure in the
# witness. Silence proves little, so the Raft core waits most of an election timeout before it does
# that. A refused connection shows that the follower was stopped or has crashed, and ends the wait.
# A wrong result is harmless: the cluster is then degraded until the follower's next response.


class FollowerProbe:
    """Probes the voters whose connection has just been lost. Does nothing without a witness."""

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
        if result is ProbeResult.FAILED and not self._transport.connected(member_id):
            self._raft.expect_response(member_id)
            self._wake()
