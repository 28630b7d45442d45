"""Lets a leader with a witness continue at once without a follower whose process has exited.

Without one of two voters, nothing commits until the leader has recorded the failure in the witness.
Silence proves little, so the Raft core waits most of an election timeout before it does that. A
refused connection shows that the follower was stopped or has crashed, and ends the wait. A wrong
result is harmless: the cluster is then degraded until the follower's next response.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from anchor.transport import ProbeResult

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.raft import Raft
    from anchor.transport import Transport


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
