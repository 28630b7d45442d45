"""Whether the election timeout suits the cluster: how far its voters are, and what they go by.

An election is two rounds of questions and the leader's first heartbeat, and each of them has to be
back before somebody loses patience. Where a round trip takes a good part of the timeout, elections
fail now and then; where it takes all of it, for ever, and nobody would guess why. A link that is
full makes members look far away, too. So it is said as soon as there is trouble with leaders, and
else only once it has been so for long.

And each member counts on the others to wait as long as it does itself: a leader answers lease reads
for as long as nobody can have elected another (thesis §6.4.1).
"""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping

    from anchor.node.events import Events
    from anchor.raft import Raft
    from anchor.transport import Transport

ROUND_TRIPS_MIN = 3  # in an election timeout, or elections fail now and then
ROUND_TRIPS_ADVISED = 5
LASTING_SECONDS = 600.0
ADVISED_MS = (500, 1000, 1500, 2000, 3000, 4000, 5000, 7000, 10_000, 20_000, 30_000, 60_000)


class Timeouts:
    """Compares round trips and the others' timeouts with this node's. ``look`` now and then."""

    def __init__(
        self,
        raft: Raft,
        transport: Transport,
        events: Events,
        election_timeout_ms: int,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._clock = clock
        self._near_at = clock()  # when all were last near enough
        self._raft = raft
        self._transport = transport
        self._events = events
        self._own_ms = election_timeout_ms
        self._said: set[str] = set()
        self.advice = ""  # what an operator should change, and why; empty if all is well
        self.others_wait = True  # as long as this node, as far as they have said

    def look(self, *, lacks_leader: bool) -> None:
        """See what the others have said, and how long that took; say it if it asks for a change.

        ``lacks_leader``: this node looks for one in vain.
        """
        configuration = self._raft.configuration
        voters = (configuration.voters | configuration.voters_outgoing) - {self._raft.id}
        timeouts = {voter: self._transport.election_timeout_ms(voter) for voter in sorted(voters)}
        different = {voter: ms for voter, ms in timeouts.items() if ms not in {0, self._own_ms}}
        self.others_wait = all(ms > self._own_ms for ms in different.values())
        self.advice = self._measure(timeouts, lacks_leader) or self._compare(different)

    def _measure(self, voters: Collection[str], is_pressing: bool) -> str:  # noqa: FBT001 - one fact
        """Give advice if one of them is too far away."""
        distances = {voter: self._transport.distance_seconds(voter) * 1000 for voter in voters}
        farthest = max(distances, key=distances.__getitem__, default="")
        if not farthest or self._own_ms >= ROUND_TRIPS_MIN * distances[farthest]:
            self._near_at = self._clock()
            return ""
        if not is_pressing and self._clock() - self._near_at < LASTING_SECONDS:
            return ""
        needed = ROUND_TRIPS_ADVISED * distances[farthest]
        advised = _flag(next((ms for ms in ADVISED_MS if ms >= needed), ADVISED_MS[-1]))
        return self._say(
            advised,
            f"{farthest} takes {distances[farthest]:.0f}ms to answer, too long for an "
            f"--election-timeout of {_flag(self._own_ms)}: give all members {advised}",
        )

    def _compare(self, different: Mapping[str, int]) -> str:
        """Give advice if others go by something else."""
        if not different:
            return ""
        theirs = ", ".join(f"{_flag(ms)} on {voter}" for voter, ms in different.items())
        return self._say(
            theirs,
            f"the --election-timeout is {theirs} and {_flag(self._own_ms)} here: give all members "
            "the same",
        )

    def _say(self, gist: str, advice: str) -> str:
        """Let everybody know, once: figures in it may change all the time."""
        if gist not in self._said:
            self._said.add(gist)
            self._events.say("election", advice, logging.WARNING)
        return advice


def _flag(milliseconds: int) -> str:
    """Write a time as the command line takes it."""
    return f"{milliseconds / 1000:g}s" if milliseconds >= 1000 else f"{milliseconds}ms"
