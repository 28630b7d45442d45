"""``--remove-dead-after``: the leader removes members that have been silent for that long.

When a member is dead
=====================

A member is dead once neither the leader nor any other member has received a message from it for
that time. Members report their last contacts in ``Identification.heard``. A new leader cannot know
what its predecessor received, so it starts counting from zero. It uses its monotonic clock and caps
the time that one late poll can add, because a paused leader, or a paused cluster, was not
listening. An older version does not report its contacts and may have had contact with every member,
so no member is dead while such a version responds.

When it is removed
==================

The conditions are stricter than for a removal by an operator:

1. Every remaining voter either responds right now with its configured incarnation and has caught
   up, or is dead too. So no member is removed while a node is restarting, is being upgraded, or has
   just failed.
2. The responding voters are a majority even when the dead member is counted. After the removal, the
   cluster tolerates as many further failures as before, or one more.
3. The membership has not changed for an hour, which limits removals to one per hour. Every member
   sees changes in its log, so a new leader knows of them; a restarted node counts from its start.
   There is no wait if the log goes back to the bootstrap and shows that no member ever left.

The member that has been silent longest is removed first, whether voter or learner. If it returns,
it detects its removal as usual (:mod:`anchor.node.bootstrap.removal_check`).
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
LOOKS = 10  # polls per ``--remove-dead-after`` period
LATE_LOOKS = 3.0  # a late poll adds at most this many poll intervals
REMOVAL_SECONDS = 5.0
BETWEEN_SECONDS = 3600.0


class Silence:
    """Accumulates how long each member has been silent, as observed by the current leader."""

    def __init__(self, most_seconds: float) -> None:
        """``max_step_seconds`` is the most that one update can add."""
        self._most_seconds = most_seconds
        self._began: tuple[int, float] | None = None  # term and time of the last update
        self._seconds: dict[Member, float] = {}

    def look(
        self, term: int, now: float, members: Iterable[Member], heard: Mapping[str, float]
    ) -> None:
        """Advance the counters.

        ``last_contact`` holds the seconds since any node's last contact.
        """
        if self._began is None or self._began[0] != term:
            self._seconds, passed = {}, 0.0
        else:
            passed = min(now - self._began[1], self._most_seconds)
        self._began = (term, now)
        silent = {member: self._seconds.get(member, -passed) + passed for member in members}
        self._seconds = {m: min(s, heard.get(m.id, s)) for m, s in silent.items()}

    def dead(self, after_seconds: float) -> list[str]:
        """Return the members that have been silent for at least this long, longest first."""
        found = [(-s, m.id) for m, s in self._seconds.items() if s >= after_seconds]
        return [member_id for _, member_id in sorted(found)]


class DeadMembers:
    """While this node leads, detects dead members and removes them one at a time."""

    def __init__(
        self,
        parts: Parts,
        removal: Removal,
        where: Callable[[Member], Member],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """``locate`` returns a member with the address to dial."""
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
        self._same_since = clock()  # earlier changes are unknown
        self._said = ""

    def configuration_changed(self) -> None:
        """Restart the waiting period after a membership change."""
        self._same_since = self._clock()

    def run(self) -> None:
        """Poll for the lifetime of the node. Returns at once if the feature is off."""
        while self._after_seconds:
            gevent.sleep(aligned_timers.until(self._look_seconds))
            if self._raft.role is Role.LEADER:
                self.look()

    def look(self) -> None:
        """As leader, probe the members, update the counters and remove a dead one if that is safe."""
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
            self._say_once(f"{dead[0]} is dead, but is not removed yet: {why_not}")
            return
        self._remove(dead[0])

    def _was_just_heard(self, member: Member) -> bool:
        unmet_seconds = self._transport.unmet_seconds(member.id)
        return unmet_seconds is not None and unmet_seconds < self._look_seconds

    def _heard(
        self, members: Iterable[Member], answers: Mapping[str, Identification]
    ) -> dict[str, float]:
        """Return the seconds since any node's last contact with each member, where known."""
        if not all(answer.heard for answer in answers.values()):
            # an older version does not report contacts
            return {member.id: 0.0 for member in members}
        heard = dict.fromkeys(answers, 0.0)
        told = [(i, ms / 1000) for answer in answers.values() for i, ms in answer.heard]
        own = [(m.id, self._transport.unmet_seconds(m.id)) for m in members]
        for member_id, seconds in [*told, *own]:
            if seconds is not None:
                heard[member_id] = min(seconds, heard.get(member_id, seconds))
        return heard

    def _why_not(self, dead: list[str], answering: Iterable[str]) -> str:
        """Return why the first dead member cannot be removed now, or "" if it can."""
        raft = self._raft
        voters = raft.configuration.voters - {dead[0]}
        well = {i for i in answering if is_caught_up(raft, i)} | {raft.id}
        if raft.configuration.is_joint or raft.configuration_index > raft.commit_index:
            return "a membership change is in progress"
        if away := sorted(voters - well - set(dead)):
            return f"{' and '.join(away)} must be reachable and caught up first"
        if len(voters & well) <= len(raft.configuration.voters) // 2:
            return "too few other voters are reachable"
        is_soon = self._clock() - self._same_since < BETWEEN_SECONDS
        if is_soon and not nobody_ever_left(self._directory):
            return "the membership changed less than an hour ago, or this node has just started"
        return ""

    def _remove(self, member_id: str) -> None:
        try:
            until = time.monotonic() + REMOVAL_SECONDS
            self._removal.remove(member_id, until, forwarded=True)
        except NodeError as error:
            self._say_once(f"{member_id} is dead, but removing it failed: {error}")
            return
        self.removed += 1
        what = f"removed dead member {member_id}: no contact for {period(self._after_seconds)}"
        self._events.say("membership", what, logging.WARNING, removed=member_id)

    def _say_once(self, what: str) -> None:
        if what != self._said:
            self._said = what
            _log.warning("%s", what)


def nobody_ever_left(directory: DataDirectory) -> bool:
    """Return whether the log goes back to the bootstrap and contains no removal."""
    log = directory.log
    if log.first_index() > 1:
        return False
    told = [Configuration.decode(each.payload).members for each in log.configuration_entries()]
    return all(before.keys() <= after.keys() for before, after in pairwise(told))


def period(seconds: float) -> str:
    """Format a duration, such as ``24 h``."""
    size, unit = next(each for each in ((3600, "h"), (60, "min"), (0, "s")) if seconds >= each[0])
    return f"{seconds / (size or 1):.3g} {unit}"
