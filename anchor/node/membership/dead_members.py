"""``--remove-dead-after``: the leader takes out members that nobody has heard of for so long.

When a member is dead
=====================

Once nobody has heard of it for that time: neither the leader nor any other member, each of which
says whom it has heard (``Identification.heard``). The leader counts that since it began to lead. It
cannot know what its predecessor heard, so each new one begins at nothing, and a member is never
taken out sooner than that time after the newest leader began. It counts by its monotonic clock, and
for a look that comes late no more than for some: a leader that was stopped, perhaps together with
everybody else, has not listened meanwhile. A member of a version that does not say whom it hears
may have heard everybody: as long as there is one, nobody is dead.

When it is taken out
====================

Only in quiet times, which is stricter than what an operator may do:

1. Of the voters that would be left, each answers at that moment, on the disk that the configuration
   names, and has caught up; or it is dead itself. So nobody is taken out while a node restarts, is
   upgraded, or was lost a minute ago.
2. Those that answer are a majority even if the dead one is still counted. Without it the cluster
   bears as many more failures as before, or one more.
3. The members have been the same for an hour, so no two are taken out in one. Every member sees the
   changes in its log, and a new leader knows of them; one whose process began later counts from
   there. Where the log reaches back to the founding of the cluster, and nobody ever left, there
   is nothing to wait for.

The one that was silent for longest goes first. Learners are no different. Who comes back later
finds out that it was removed as anybody does (:mod:`anchor.node.bootstrap.removal_check`).
"""

from __future__ import annotations

import logging
import time
from itertools import pairwise
from typing import TYPE_CHECKING

import gevent

from anchor.node.membership.probe import who_answers
from anchor.node.membership.promotion import is_caught_up
from anchor.raft import Configuration, Role
from anchor.replica.errors import NodeError
from anchor.system import aligned_timers

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from anchor.node.dependencies import Parts
    from anchor.node.membership.remove import Removal
    from anchor.raft import Member
    from anchor.storage import DataDirectory
    from anchor.transport import Identification

_log = logging.getLogger("anchor.membership")

LOOK_SECONDS = (0.2, 10.0)
LOOKS = 10  # in the time after which a member is dead
LATE_LOOKS = 3.0  # what a look counts for at most
REMOVAL_SECONDS = 5.0
BETWEEN_SECONDS = 3600.0


class Silence:
    """For how long nobody has heard of each member, by a leader that looks again and again."""

    def __init__(self, most_seconds: float) -> None:
        """``most_seconds`` is what one look counts for at most."""
        self._most_seconds = most_seconds
        self._began: tuple[int, float] | None = None  # the term, and when it was looked at last
        self._seconds: dict[Member, float] = {}

    def look(
        self, term: int, now: float, members: Iterable[Member], heard: Mapping[str, float]
    ) -> None:
        """Count on; ``heard`` says how many seconds ago anybody heard a member, if anybody did."""
        if self._began is None or self._began[0] != term:
            self._seconds, passed = {}, 0.0
        else:
            passed = min(now - self._began[1], self._most_seconds)
        self._began = (term, now)
        silent = {member: self._seconds.get(member, -passed) + passed for member in members}
        self._seconds = {m: min(s, heard.get(m.id, s)) for m, s in silent.items()}

    def dead(self, after_seconds: float) -> list[str]:
        """Who was silent for so long, the longest first."""
        found = [(-s, m.id) for m, s in self._seconds.items() if s >= after_seconds]
        return [member_id for _, member_id in sorted(found)]


class DeadMembers:
    """Looks for them while this node leads, and takes them out, one at a time."""

    def __init__(
        self,
        parts: Parts,
        removal: Removal,
        where: Callable[[Member], Member],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """``where`` gives a member as it has to be dialled."""
        self.removed = 0  # by this node
        self._raft = parts.raft
        self._transport = parts.transport
        self._directory = parts.directory
        self._events = parts.events
        self._removal = removal
        self._where = where
        self._clock = clock
        self._after_seconds = parts.remove_dead_after_seconds
        shortest, longest = LOOK_SECONDS
        self._look_seconds = min(longest, max(shortest, self._after_seconds / LOOKS))
        self._silence = Silence(LATE_LOOKS * self._look_seconds)
        self._same_since = clock()  # what was before is not known
        self._said = ""

    def configuration_changed(self) -> None:
        """Note that something about the members has changed."""
        self._same_since = self._clock()

    def run(self) -> None:
        """Look for as long as the node runs, if it shall."""
        while self._after_seconds:
            gevent.sleep(aligned_timers.until(self._look_seconds))
            if self._raft.role is Role.LEADER:
                self.look()

    def look(self) -> None:
        """As leader: ask the others, count on, and take out who is dead, if it may go."""
        raft, term = self._raft, self._raft.term
        configuration = raft.configuration
        others = [m for i, m in sorted(configuration.members.items()) if i != raft.id]
        is_needed = not all(map(self._was_just_heard, others))
        answers = who_answers(self._transport, map(self._where, others if is_needed else ()))
        if raft.term != term or raft.role is not Role.LEADER:
            return
        self._silence.look(term, self._clock(), others, self._heard(others, answers))
        dead = self._silence.dead(self._after_seconds)
        if not dead:
            self._said = ""
            return
        why_not = self._why_not(dead, answers.keys())
        if why_not:
            self._say_once(f"{dead[0]} is gone, and stays a member for now: {why_not}")
            return
        self._remove(dead[0])

    def _was_just_heard(self, member: Member) -> bool:
        unmet_seconds = self._transport.unmet_seconds(member.id)
        return unmet_seconds is not None and unmet_seconds < self._look_seconds

    def _heard(
        self, members: Iterable[Member], answers: Mapping[str, Identification]
    ) -> dict[str, float]:
        """How many seconds ago anybody heard each member, for those that anybody did."""
        if not all(answer.heard for answer in answers.values()):
            return {member.id: 0.0 for member in members}  # an older version: it may have heard all
        heard = dict.fromkeys(answers, 0.0)
        told = [(i, ms / 1000) for answer in answers.values() for i, ms in answer.heard]
        own = [(m.id, self._transport.unmet_seconds(m.id)) for m in members]
        for member_id, seconds in [*told, *own]:
            if seconds is not None:
                heard[member_id] = min(seconds, heard.get(member_id, seconds))
        return heard

    def _why_not(self, dead: list[str], answering: Iterable[str]) -> str:
        """Why the first of them may not go now; empty if it may."""
        raft = self._raft
        voters = raft.configuration.voters - {dead[0]}
        well = {i for i in answering if is_caught_up(raft, i)} | {raft.id}
        if raft.configuration.is_joint or raft.configuration_index > raft.commit_index:
            return "the members are changing"
        if away := sorted(voters - well - set(dead)):
            return f"{' and '.join(away)} would have to be there, and have caught up"
        if len(voters & well) <= len(raft.configuration.voters) // 2:
            return "too few others are there"
        is_soon = self._clock() - self._same_since < BETWEEN_SECONDS
        if is_soon and not nobody_ever_left(self._directory):
            return "the members have changed less than an hour ago, or this node has just started"
        return ""

    def _remove(self, member_id: str) -> None:
        try:
            until = time.monotonic() + REMOVAL_SECONDS
            self._removal.remove(member_id, until, forwarded=True)
        except NodeError as error:
            self._say_once(f"{member_id} is gone, and is not taken out yet: {error}")
            return
        self.removed += 1
        what = f"took {member_id} out: nobody has heard of it for {period(self._after_seconds)}"
        self._events.say("membership", what, logging.WARNING, removed=member_id)

    def _say_once(self, what: str) -> None:
        if what != self._said:
            self._said = what
            _log.warning("%s", what)


def nobody_ever_left(directory: DataDirectory) -> bool:
    """Whether the log reaches back to the founding of the cluster, and tells of nobody who left."""
    log = directory.log
    if log.first_index() > 1:
        return False
    told = [Configuration.decode(each.payload).members for each in log.configuration_entries()]
    return all(before.keys() <= after.keys() for before, after in pairwise(told))


def period(seconds: float) -> str:
    """Say for how long something was so: ``24 h``."""
    size, unit = next(each for each in ((3600, "h"), (60, "min"), (0, "s")) if seconds >= each[0])
    return f"{seconds / (size or 1):.3g} {unit}"
