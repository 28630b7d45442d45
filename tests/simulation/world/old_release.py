"""A release from before the base protocol, which writes the old logs that today's nodes replay.

It shares today's Raft core and state machine. Its entries have only the fields of its protocol, so
they select the old rules.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.fsm import LIMITS_GRACE_SUFFIX
from anchor.raft import AppendEntriesResponse, RequestVoteResponse
from anchor.replica.replica import Replica

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.raft import Message

HISTORY_PROTOCOL = 4  # revisions and transactions
ATTRIBUTION_PROTOCOL = 5  # times, authors, the limited grace period and the witness
OLD_PROTOCOLS = (3, 3, 4, 5, 6)


def is_request(message: Message) -> bool:
    """Return whether an old release rejects this message if an upgraded node sends it."""
    return not isinstance(message, AppendEntriesResponse | RequestVoteResponse)


class OldReplica(Replica):
    """Proposes the entries of its configuration's protocol."""

    @property
    def _protocol(self) -> int:
        return self.raft.configuration.protocol_version

    def _may_dispatch_writes(self) -> bool:
        return not self.back_pressure.is_full

    def _propose_compaction(self) -> None:
        if self._protocol >= HISTORY_PROTOCOL:
            super()._propose_compaction()

    def _with_suffixes(self, payloads: Sequence[bytes]) -> Sequence[bytes]:
        self._host.catch_up_with_time()
        suffix = self.clock.suffix()
        if self._protocol < ATTRIBUTION_PROTOCOL:
            suffix = suffix.removesuffix(LIMITS_GRACE_SUFFIX)
        if self._protocol >= HISTORY_PROTOCOL:
            suffix += self.auto_compactor.suffix(payloads)
        if self._protocol >= ATTRIBUTION_PROTOCOL:
            suffix += self.wall_clock.suffix()
        return [payload + suffix for payload in payloads]
