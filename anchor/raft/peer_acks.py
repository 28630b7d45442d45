"""What a member remembers of the others' promises, so that a disk which has forgotten is found out.

Theory of operation
===================

Raft rests on disks that never forget: a term, a vote, an acknowledged entry. An older copy of a
data directory that is put back has forgotten some of it, and does not know. Whom it was promised
does: each member keeps, in memory and since its own start, the newest promises of each *disk*,
which is what an incarnation stands for. Whoever starts asks the others for those of its own disk
before it takes part (:mod:`anchor.node.bootstrap.stale_directory`).

A disk has forgotten something if, when the answer arrives,

1. the member's term is less than the newest one in which it promised anything;
2. that is its term still, and its log ends before what it acknowledged in that term; or
3. its log ends before an entry that it had and that is committed.

Why no other disk is ever accused
=================================

What is promised is durable before the promise leaves (duties 2 and 3 of :mod:`anchor.raft`). So a
crash or a torn end of the log takes nothing of it, and after a failed fsync nothing is promised. An
answer may be old by the time it arrives, or count promises made since the question: either way the
member has had all it speaks of, and only moves on from there.

1. Terms never fall.
2. In one term only its leader makes others truncate, and only what contradicts its log; what it
   counts as acknowledged is equal to its log (§5.3).
3. All later leaders have what is committed (§5.4.3), so none makes anybody truncate it. A snapshot
   takes the place of a log only if the log lacks the snapshot's last entry (``follower.py``); a
   log that has a committed entry has all before it, so it is never cut short like that.

``recover`` keeps the log and raises the term; a restored backup, and whoever takes a lost disk's
place, has an incarnation of its own, of which nobody remembers anything.
"""

from __future__ import annotations

from anchor.frozen import frozen

DISKS_MAX = 100  # nobody has so many members; strangers may ask for votes, too


@frozen
class Remembered:
    """The newest promises of one disk."""

    term: int = 0  # it took part in this one
    match_index: int = 0  # and had, in that term, all of the leader's log up to here
    committed_index: int = 0  # it had this entry, and all before it; they are committed

    def is_forgotten_by(self, term: int, last_log_index: int) -> bool:
        """Whether a member with this term and log has lost any of it."""
        return (
            term < self.term
            or (term == self.term and last_log_index < self.match_index)
            or last_log_index < self.committed_index
        )


NOTHING = Remembered()


class Memory:
    """What one member was promised, by incarnation of the disks."""

    def __init__(self) -> None:
        self._by_disk: dict[int, Remembered] = {}

    def of(self, incarnation: int) -> Remembered:
        """Give the newest promises of this disk."""
        return self._by_disk.get(incarnation, NOTHING)

    def promised(
        self, incarnation: int, *, term: int = 0, match_index: int = 0, committed_index: int = 0
    ) -> None:
        """Put down what a disk has promised; older promises take nothing back."""
        if not incarnation:
            return  # configurations without any cannot tell one disk from the next
        before = self._by_disk.pop(incarnation, NOTHING)
        if term < before.term:
            term, match_index = before.term, before.match_index
        elif term == before.term:
            match_index = max(match_index, before.match_index)
        self._by_disk[incarnation] = Remembered(
            term, match_index, max(committed_index, before.committed_index)
        )
        if len(self._by_disk) > DISKS_MAX:
            del self._by_disk[next(iter(self._by_disk))]
