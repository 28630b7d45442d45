"""Lets a follower commit an entry before the leader does, which saves it a round trip.

Theory of operation
===================

An entry of the current term is committed once a majority has stored it, whichever member learns
that first (§5.4.2). With three voters, the leader and one follower are a majority. So after its own
fsync, the leader sends an *offer* to a follower whose clients wait: the index up to which its log
is durable. The follower commits as much of that as it has stored itself. The offer replaces the
commit update that would have followed the follower's acknowledgement.

While an offer is *open*, that is above the leader's commit index, clients may have seen entries
that the leader has not committed. Therefore:

- A read must cover the highest offer, and waits until the leader has committed it.
- That never happens if no follower can store the entry. So each response bounds what its sender can
  have committed, and the responses to a read's round can show that no offer was taken.
- A lease read cannot wait, so the leader makes offers only while it waives its lease.
- The caller can withhold offers for an entry that the leader must be the first to apply.

If a follower vanishes with an open offer and the other cannot store entries, no member can tell
whether the entry is committed, and reads wait. An offer cannot be withdrawn safely, because a
restarted follower could still receive it. So the leader stops making offers when a follower lags,
is silent or is low on space. Both must also have reported their bound recently.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

from anchor.raft.messages import FreeSpace
from anchor.raft.progress import Progress, ProgressState

if TYPE_CHECKING:
    from anchor.raft.raft import Raft
    from anchor.raft.reads import ReadRounds

VOTERS = 3


class Offers:
    """The offers of one term's leader."""

    def __init__(self, core: Raft, rounds: ReadRounds) -> None:
        self._core, self._log, self._rounds = core, core.log, rounds
        self.highest = 0
        self._recipients: list[Progress] = []
        self._is_enabled = False
        self._withheld_index = self._log.last_index + 1  # at first, this term's no-op (§5.4.2)
        # The last index and round at each heartbeat in the last half election timeout.
        heartbeats = core.options.election_timeout_ticks // (2 * core.options.heartbeat_ticks)
        self._sent: deque[tuple[int, int]] = deque(maxlen=1 + heartbeats)

    @property
    def is_active(self) -> bool:
        """Whether the leader makes offers now."""
        return (
            self._is_enabled
            and self._rounds.waives_lease
            and self._log.commit_index >= self._withheld_index
        )

    def withhold(self) -> None:
        """Make no offer until the last entry is committed."""
        self._withheld_index = self._log.last_index

    def configuration_changed(self) -> None:
        """Make no offer until a heartbeat finds the new configuration suitable."""
        self._is_enabled = False

    def on_heartbeat(self) -> None:
        """Decide whether the configuration and the followers allow offers."""
        core, voters = self._core, self._core.configuration.voters
        self._sent.append((self._log.last_index, self._rounds.current))
        is_committed = core.configuration_index <= self._log.commit_index
        if is_committed and len(voters) == VOTERS and not core.has_witness:
            self._recipients = [each for i, each in core.progress.items() if i in voters]
            self._is_enabled = all(map(self._keeps_up, self._recipients))

    def _keeps_up(self, follower: Progress) -> bool:
        index, round_ = self._sent[0]
        return (
            follower.state is ProgressState.REPLICATE
            and follower.free_space is FreeSpace.PLENTY
            and follower.match_index >= index
            and follower.bound_round >= round_
        )

    def limit_for(self, follower: Progress) -> int:
        """Return the highest index that the follower may be sent as its commit index."""
        log = self._log
        may_offer = (
            log.persisted_index > log.commit_index
            and self.is_active
            and follower in self._recipients
            and follower.state is ProgressState.REPLICATE
        )
        return log.persisted_index if may_offer else log.commit_index

    def make(self, follower: Progress, last_index: int) -> int:
        """Record and return the offer for a message that ends at ``last_index``, or 0.

        It includes entries that the follower does not wait for. The follower prepares a whole batch
        during its fsync, and would have to repeat that work if only a part were committed.
        """
        index = min(last_index, self.limit_for(follower))
        if index <= self._log.commit_index:
            return 0
        follower.offered_index = max(follower.offered_index, index)
        self.highest = max(self.highest, index)
        return index

    def may_be_taken(self, round_: int) -> bool:
        """Return whether a follower may have taken an open offer before this round began."""
        commit_index = self._log.commit_index
        return any(
            each.bound_round < round_ or each.commit_bound > commit_index
            for each in self._recipients
            if each.offered_index > commit_index
        )
