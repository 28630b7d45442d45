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

MIN_ROUND_TRIPS = 3  # in an election timeout, or elections fail now and then
ADVISED_ROUND_TRIPS = 5
WARN_AFTER_SECONDS = 600.0
ADVISED_MS = (500, 1000, 1500, 2000, 3000, 4000, 5000, 7000, 10_000, 20_000, 30_000, 60_000)


class TimeoutAdvisor:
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
        self._last_ok_at = clock()  # when all were last near enough
        self._raft = raft
        self._transport = transport
        self._events = events
        self._own_ms = election_timeout_ms
        self._logged: set[str] = set()
        self.advice = ""  # what an operator should change, and why; empty if all is well
        self.leases_are_safe = True  # as long as this node, as far as they have said

    def poll(self, *, lacks_leader: bool) -> None:
        """See what the others have said, and how long that took; say it if it asks for a change.

        ``lacks_leader``: this node looks for one in vain.
        """
        configuration = self._raft.configuration
        voters = (configuration.voters | configuration.voters_outgoing) - {self._raft.id}
        timeouts = {voter: self._transport.election_timeout_ms(voter) for voter in sorted(voters)}
        different = {voter: ms for voter, ms in timeouts.items() if ms not in {0, self._own_ms}}
        self.leases_are_safe = all(ms > self._own_ms for ms in different.values())
        self.advice = self._check_round_trips(timeouts, lacks_leader) or self._check_peer_timeouts(
            different
        )

    def _check_round_trips(self, voters: Collection[str], is_urgent: bool) -> str:  # noqa: FBT001 - one fact
        """Give advice if one of them is too far away."""
        round_trips_ms = {voter: self._transport.min_rtt_seconds(voter) * 1000 for voter in voters}
        slowest = max(round_trips_ms, key=round_trips_ms.__getitem__, default="")
        if not slowest or self._own_ms >= MIN_ROUND_TRIPS * round_trips_ms[slowest]:
            self._last_ok_at = self._clock()
            return ""
        if not is_urgent and self._clock() - self._last_ok_at < WARN_AFTER_SECONDS:
            return ""
        needed = ADVISED_ROUND_TRIPS * round_trips_ms[slowest]
        advised = _format_duration(next((ms for ms in ADVISED_MS if ms >= needed), ADVISED_MS[-1]))
        return self._warn_once(
            advised,
            f"{slowest} takes {round_trips_ms[slowest]:.0f}ms to answer, too long for an "
            f"--election-timeout of {_format_duration(self._own_ms)}: give all members {advised}",
        )

    def _check_peer_timeouts(self, different: Mapping[str, int]) -> str:
        """Give advice if others go by something else."""
        if not different:
            return ""
        peer_timeouts = ", ".join(
            f"{_format_duration(ms)} on {voter}" for voter, ms in different.items()
        )
        return self._warn_once(
            peer_timeouts,
            f"the --election-timeout is {peer_timeouts} and {_format_duration(self._own_ms)} here: give all members "
            "the same",
        )

    def _warn_once(self, key: str, advice: str) -> str:
        """Let everybody know, once: figures in it may change all the time."""
        if key not in self._logged:
            self._logged.add(key)
            self._events.emit("election", advice, logging.WARNING)
        return advice


def _format_duration(milliseconds: int) -> str:
    """Write a time as the command line takes it."""
    return f"{milliseconds / 1000:g}s" if milliseconds >= 1000 else f"{milliseconds}ms"
