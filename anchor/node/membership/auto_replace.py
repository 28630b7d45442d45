"""``--replace-lost``: who has lost its disk gets its place back by itself, where nothing is lost.

With ``--replace`` a person says that the old disk is gone for good. This flag stays in what starts
a node every day, so the leader has to find out. It lets the newcomer in once

1. it has committed an entry of its own term: only then does it know all that is committed (§5.4.2);
2. each other voter answers, on the disk that the configuration names, and has acknowledged all that
   is committed, and all that the lost disk ever acknowledged to this leader;
3. none of them has heard the old disk for some time, and it does not answer where it was. Else two
   nodes of one name were started, and the second one has no business here.

The change itself is that of ``--replace`` (:mod:`anchor.node.membership.add`).

Why nothing is lost
===================

To Raft the old member is a voter that crashed and is removed, and the new one a stranger without a
vote. Both are safe at any time: the voters differ by one, so each majority after the change shares
a member with each one before it (thesis §4.1), and that is never the lost disk, which is not among
the voters any more. What it promised binds nobody: its incarnation is heard nowhere from then on.

Say an entry was committed by the lost disk and one other of three. The third cannot lead without
it: it needs the vote of the one that has it (§5.4.1). So that one leads, and the change of members
itself, which the third has to acknowledge, puts the entry there. If it is lost before, neither
configuration has a majority left: nobody leads, so nobody is replaced, and a person has to decide.

Then why 1. and 2.? Because the leader cannot know that a disk is gone: a volume that was not
mounted looks the same. While others are away the old disk may be what a majority needs, or the one
that a person would go on from (``recover``), and to write it off cannot be undone. Once all others
are there, and each has whatever it helped to commit, it has nothing that any one of them has not.
What the leader has counted of it is in that, since by this count it may still commit entries.

So of two disks that are lost at once neither is replaced: each waits for the other, and a person
decides (``--replace``). Of two members none is: one is no majority, and nobody leads.

A disk that was only away, like a volume that was not mounted, may come back. Nobody listens to it,
and it finds out that it was replaced as any removed member does.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.node.membership.probe import who_answers
from anchor.raft import NotLeader, Role
from anchor.replica.errors import INCARNATION_CONFLICT, UNREACHABLE, MembershipError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from anchor.node.membership.coordinator import Changes
    from anchor.raft import Configuration, Raft
    from anchor.transport import Identification

QUIET_TIMEOUTS = 2.0  # election timeouts: who lives is heard several times in one


class LostDisk:
    """The leader's judgement on a newcomer that says its disk is lost."""

    def __init__(self, changes: Changes, election_timeout_seconds: float) -> None:
        self._changes = changes
        self._raft = changes.raft
        self._transport = changes.transport
        self._quiet_seconds = QUIET_TIMEOUTS * election_timeout_seconds

    def check(self, member_id: str, deadline: float) -> None:
        """Return once nothing is lost if another disk takes this member's place.

        Raises MembershipError, which says what that waits for, NotLeader, or another NodeError.
        """
        raft = self._raft
        self._await(
            lambda: raft.log.term(raft.commit_index) == raft.term,
            "the leader has not committed anything yet",
            deadline,
        )
        others = other_voters(raft.configuration, member_id) - {raft.id}
        members = raft.configuration.members
        found = who_answers(self._transport, [members[i] for i in sorted(others)])
        if missing := sorted(others - found.keys()):
            raise MembershipError(
                f"the disk of {member_id} is lost, and an empty one takes its place once all "
                "others answer, with their data: until then it may be needed. Missing: "
                f"{', '.join(missing)}. If that disk is gone for good, start this node once with "
                "--replace",
                UNREACHABLE,
            )
        if self._is_alive(member_id, found.values()):
            raise MembershipError(
                f"{member_id} was heard of a moment ago, with another data directory: if two nodes "
                "of that name run, stop one of them",
                INCARNATION_CONFLICT,
            )
        needed_index = needed_of_others(raft, member_id)
        self._await(
            lambda: not who_lacks(raft, others, needed_index),
            f"the disk of {member_id} is lost, and an empty one takes its place as soon as all "
            "others have caught up",
            deadline,
        )

    def _await(self, condition: Callable[[], bool], why_not: str, deadline: float) -> None:
        """Wait for something while this node leads."""
        while True:
            if self._raft.role is not Role.LEADER:
                raise NotLeader(self._raft.leader_id)
            if condition():
                return
            self._changes.pause(deadline, why_not)

    def _is_alive(self, member_id: str, witnesses: Iterable[Identification]) -> bool:
        """Whether the old disk speaks to this node, or to any of those."""
        own = self._transport.unmet_seconds(member_id)
        heard = [] if own is None else [own]
        heard += [ago / 1000 for each in witnesses for i, ago in each.heard if i == member_id]
        return min(heard, default=self._quiet_seconds) < self._quiet_seconds


def other_voters(configuration: Configuration, member_id: str) -> frozenset[str]:
    """Give all who have a vote, in either majority, but for this one."""
    return (configuration.voters | configuration.voters_outgoing) - {member_id}


def needed_of_others(raft: Raft, member_id: str) -> int:
    """As leader: up to where a member has helped to commit entries, or may still count for it."""
    progress = raft.progress.get(member_id)
    return max(raft.commit_index, 0 if progress is None else progress.match_index)


def who_lacks(raft: Raft, voters: Iterable[str], index: int) -> list[str]:
    """As leader: which of these have not acknowledged the log up to there."""
    progress = raft.progress
    return sorted(i for i in voters if i not in progress or progress[i].match_index < index)
