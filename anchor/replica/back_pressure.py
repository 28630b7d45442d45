"""Reacts to a slow disk: slows writers down, and ends the leadership if the disk hangs.

The storage never blocks a write. It reports a *backlog* instead: how far its flushes and
compactions are behind. A member reacts in two steps.

- From :data:`BULK_BACKLOG` on, bulk writes wait in the queue of the node that received them, and a
  leader rejects forwarded ones, which that node then retries. Small writes, such as lease
  renewals, continue. A bulk write is one that stores or replaces 8 KiB or more.
- From :data:`FULL_BACKLOG` on, the member proposes and applies nothing, and acknowledges no further
  entries. The leader's window then bounds what the member still receives.

A write that waits for its whole timeout fails with the retryable ``overloaded`` error.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from anchor.fsm import may_delay
from anchor.raft import Overloaded, ProgressState

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.raft import Raft

BULK_BACKLOG = 1.0
FULL_BACKLOG = 2.5

MEASURE_BYTES = 1 << 20
"""The backlog is measured again after this much was written, and with every sweep."""

BULK_REQUEST_BYTES = 64 << 10
"""A forwarded request of this size counts as bulk, unless it renews a lease."""

RETRY_HEARTBEATS = 2
"""A node waits this long before it sends rejected bulk writes again."""

STUCK_ELECTION_TIMEOUTS = 10
"""A disk whose backlog stays full for this long counts as hung."""


class StorageLoad(Protocol):
    """What a replica needs to know about the load on its storage. No call blocks."""

    def backlog(self) -> float:
        """Return how far the log or the state is behind, whichever is worse."""

    def replaced_bytes(self, key: bytes) -> int:
        """Estimate the size of the value that a write of this key replaces; 0 if it is small."""


class BackPressure:
    """Decides which writes one member accepts now."""

    def __init__(self, raft: Raft, load: StorageLoad) -> None:
        self._raft = raft
        self._load = load
        self.is_behind = False
        self.is_full = False
        self._full_since_ticks = 0
        self._unmeasured_bytes = 0
        self._bulk_resumes_ticks = 0
        self._is_followers_turn = False

    def wrote(self, size_bytes: int) -> None:
        """Count bytes that were written to the log or the state."""
        self._unmeasured_bytes += size_bytes
        if self._unmeasured_bytes >= MEASURE_BYTES:
            self.measure()

    def measure(self) -> None:
        """Read the backlog of the storage, and start or stop the back-pressure."""
        self._unmeasured_bytes = 0
        backlog = self._load.backlog()
        if not self.is_full:
            self._full_since_ticks = self._raft.now_ticks
        self.is_behind, self.is_full = backlog >= BULK_BACKLOG, backlog >= FULL_BACKLOG
        self._raft.log.limit_acknowledgements(is_limited=self.is_full)

    @property
    def is_stuck(self) -> bool:
        """Whether the backlog has been full for so long that another member should lead."""
        limit_ticks = STUCK_ELECTION_TIMEOUTS * self._raft.options.election_timeout_ticks
        return self.is_full and self._raft.now_ticks - self._full_since_ticks > limit_ticks

    @property
    def admits_bulk(self) -> bool:
        """Whether bulk writes of this node's own clients may go to the leader now."""
        return not self.is_behind and self._raft.now_ticks >= self._bulk_resumes_ticks

    def bulk_rejected(self) -> None:
        """Send no bulk writes for a while, because the leader has rejected some."""
        self._pause_bulk(RETRY_HEARTBEATS)

    def bulk_proposed(self) -> None:
        """Record that this member, as leader, has proposed bulk writes of its own clients."""
        self._is_followers_turn = True

    def admit_forwarded(self, payloads: Sequence[bytes]) -> None:
        """Raise Overloaded if the leader cannot accept these batches of another node now."""
        is_large = sum(map(len, payloads)) >= BULK_REQUEST_BYTES
        if self.is_full or (self.is_behind and is_large and may_delay(payloads)):
            if self._is_followers_turn:
                # The leader's own clients would otherwise always be first when the backlog ends.
                self._pause_bulk(2 * RETRY_HEARTBEATS)
            raise Overloaded("the leader's disk is behind")
        if is_large:
            self._is_followers_turn = False

    def _pause_bulk(self, heartbeats: int) -> None:
        raft = self._raft
        self._bulk_resumes_ticks = raft.now_ticks + heartbeats * raft.options.heartbeat_ticks


def give_up_leadership(raft: Raft) -> None:
    """Begin a transfer to a healthy voter; step down if there is none, or on the second call.

    A leader that commits alone does not step down. No other member could be elected without its
    vote, and it can still serve reads.

    Renewals wait for the next leader, so every second without one counts against short leases. A
    transfer takes milliseconds, whereas followers notice a silent leader only after a timeout.
    """
    successors = [
        (progress.match_index, member_id)
        for member_id, progress in raft.progress.items()
        if member_id in raft.configuration.voters
        and progress.has_space
        and progress.state is ProgressState.REPLICATE
        and progress.match_index >= raft.commit_index
    ]
    if successors and raft.transferring_to is None:
        raft.transfer_leadership(max(successors)[1])
    elif raft.sole_holders != {raft.id}:
        raft.step_down()


def is_outpaced(raft: Raft) -> bool:
    """Return whether the members that are ahead of this disk could continue without it."""
    persisted_index = raft.log.persisted_index
    if raft.commit_index > persisted_index:
        return True
    if raft.configuration.witness is None:
        return False
    # With two voters nothing commits without the leader's disk, so the commit index shows nothing.
    ahead = [i for i, progress in raft.progress.items() if progress.match_index > persisted_index]
    return raft.configuration.is_quorum_with_witness(ahead)
