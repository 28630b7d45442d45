"""ReadIndex rounds and the leader lease (thesis §6.4).

Theory of operation
===================

Every AppendEntries carries the number of the current round, and the response echoes it. A response
with round *r* in this term proves that its sender followed this leader at some time after round *r*
began. Once a quorum has responded, no newer leader existed when the round began. Therefore:

- A read requested before the round began may be served at the commit index of that time
  (ReadIndex), regardless of clocks. Appends already in flight do not count towards the round; all
  later ones do. Open offers raise that index (:mod:`.early_commit`).
- No other leader can be elected for ``lease_ticks`` after the round began, because those followers
  withhold their votes for an election timeout (§6.4.1). This assumes bounded clock drift.

A follower's request for a read index is such a proof too, if it carries the leader's term: the
follower was in that term after its reads began, and the leader still is. If these two are a quorum,
as with three voters, the reads need no round (``Raft.is_confirmed_by``). Their index then
covers all open offers, so a follower with a slow disk omits its term and gets a round.

Waiving the lease
=================

A lease delays a failover, so the leader waives it while no client sends lease reads. Each
AppendEntries carries the waiver, and a follower need not withhold its vote for such a message.

A response to one round also confirms all earlier rounds, which its sender may never have received.
A round therefore starts a lease only if it began after the last waiver. A waiver also ends the
running lease, because voters that join from then on would not protect it.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

from anchor.raft.interface import ReadState

if TYPE_CHECKING:
    from collections.abc import Callable, Hashable


class ReadRounds:
    """One term's heartbeat rounds, the reads that wait for them, and the lease."""

    def __init__(self) -> None:
        self.current = 0
        self.waives_lease = False  # what messages carry now
        self._first_lease_round = 0  # no message of this round or a later one has waived the lease
        self._sent = True  # whether any message has carried the current round
        self._start_ticks: deque[tuple[int, int]] = deque()  # (round, start tick) if unconfirmed
        self._lease_start: int | None = None  # start tick of the last confirmed round
        self._waiting: deque[tuple[int, ReadState]] = deque()  # ordered by round
        self._checked_round = 0  # at the last ``abort_blocked``
        self._deferred: list[Hashable] = []  # reads deferred until the term's first commit

    def begin(self, now_ticks: int) -> None:
        """Start a new round, unless the current one has not been sent yet."""
        if self._sent:
            self.current += 1
            self._sent = False
            self._start_ticks.append((self.current, now_ticks))

    def waive_lease(self) -> None:
        """End the lease, and start none until ``claim_lease``."""
        self.waives_lease = True
        self.end_lease()

    def claim_lease(self) -> None:
        """End the waiver, so that the next round can start a lease."""
        if self.waives_lease:
            self.waives_lease = False
            self._first_lease_round = self.current + 1

    def mark_sent(self) -> None:
        """Record that a message has carried the current round."""
        self._sent = True

    def defer(self, context: Hashable) -> None:
        """Defer a read until the leader has committed in its term (thesis §6.4, step 1)."""
        self._deferred.append(context)

    def take_deferred(self) -> list[Hashable]:
        """Return and clear the deferred reads."""
        deferred, self._deferred = self._deferred, []
        return deferred

    def add_read(self, context: Hashable, index: int, now_ticks: int) -> None:
        """Queue a read at ``index`` until a round that starts now is confirmed."""
        self.begin(now_ticks)
        self._waiting.append((self.current, ReadState(context, index)))

    @property
    def has_reads(self) -> bool:
        """Whether any read waits for a quorum or for an open offer."""
        return bool(self._waiting)

    @property
    def has_unconfirmed(self) -> bool:
        """Whether any round or read still waits for a quorum."""
        return bool(self._start_ticks or self._waiting)

    def confirm(
        self, round_: int, commit_index: int, may_be_taken: Callable[[int], bool]
    ) -> list[ReadState]:
        """Record that a quorum has acknowledged ``round_``; return the reads that this confirms.

        Their indexes are committed. ``may_be_taken`` is that of ``Offers``.
        """
        if round_ == self.current:
            self._sent = True  # a single voter confirms the round without sending it
        while self._start_ticks and self._start_ticks[0][0] <= round_:
            number, start_ticks = self._start_ticks.popleft()
            if not self.waives_lease and number >= self._first_lease_round:
                self._lease_start = start_ticks
        confirmed = []
        while self._waiting and self._waiting[0][0] <= round_:
            read_round, read = self._waiting[0]
            if read.index > commit_index:
                if may_be_taken(read_round):
                    break
                read.index = commit_index
            confirmed.append(self._waiting.popleft()[1])
        return confirmed

    def lease_covers(self, now_ticks: int, lease_ticks: int) -> bool:
        """Return whether the last confirmed round started less than ``lease_ticks`` ago."""
        start = self._lease_start
        return start is not None and now_ticks < start + lease_ticks

    def end_lease(self) -> None:
        """End the lease, until another round is confirmed."""
        self._lease_start = None

    def abort_blocked(self, commit_index: int) -> list[Hashable]:
        """Remove and return the reads that have waited for an open offer since the last call."""
        waiting, contexts = self._waiting, []
        while (
            waiting and waiting[0][0] < self._checked_round and waiting[0][1].index > commit_index
        ):
            contexts.append(waiting.popleft()[1].context)
        self._checked_round = self.current
        return contexts

    def abort(self) -> list[Hashable]:
        """Return the contexts of all unconfirmed reads."""
        return self._deferred + [state.context for _, state in self._waiting]
