"""Warns if the election timeout is too short for the network, or differs between members.

An election takes two rounds of requests and the leader's first heartbeat, and each must complete
before another node times out. If a round trip takes a large part of the timeout, elections fail
occasionally; if it takes all of it, they always fail, for no visible reason. A congested link also
inflates round trips. The warning is therefore logged at once if there is no stable leader, and
otherwise only after the condition has persisted.

Lease reads also rely on equal timeouts: a leader serves them only for as long as no other leader
can have been elected (thesis §6.4.1).
"""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING

from anchor.conventions.units import format_flag_duration

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping

    from anchor.node.events import Events
    from anchor.raft import Raft
    from anchor.transport import Transport

MIN_ROUND_TRIPS = 3  # per election timeout; with fewer, elections fail occasionally
ADVISED_ROUND_TRIPS = 5
WARN_AFTER_SECONDS = 600.0
ADVISED_MS = (500, 1000, 1500, 2000, 3000, 4000, 5000, 7000, 10_000, 20_000, 30_000, 60_000)


class TimeoutAdvisor:
    """Compares the election timeout with round trips and peers' timeouts. Poll periodically."""

    def __init__(
        self,
        raft: Raft,
        transport: Transport,
        events: Events,
        election_timeout_ms: int,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._clock = clock
        self._last_ok_at = clock()  # when all round trips were last short enough
        self._raft = raft
        self._transport = transport
        self._events = events
        self._own_ms = election_timeout_ms
        self._logged: set[str] = set()
        self.advice = ""  # what the operator should change and why; empty if nothing
        self.leases_are_safe = True  # no peer has reported a shorter timeout than this node's

    def poll(self, *, lacks_leader: bool) -> None:
        """Update the advice, and log it if it is new.

        ``lacks_leader`` means that the node has been without a stable leader for a while.
        """
        configuration = self._raft.configuration
        voters = (configuration.voters | configuration.voters_outgoing) - {self._raft.id}
        timeouts = {voter: self._transport.election_timeout_ms(voter) for voter in sorted(voters)}
        different = {voter: ms for voter, ms in timeouts.items() if ms not in {0, self._own_ms}}
        self.leases_are_safe = all(ms > self._own_ms for ms in different.values())
        self.advice = self._check_round_trips(timeouts, lacks_leader) or self._check_peer_timeouts(
            different
        )

    def _check_round_trips(self, voters: Collection[str], is_urgent: bool) -> str:  # noqa: FBT001 - a single flag
        """Return advice if the round trip to a voter is too long for the timeout."""
        round_trips_ms = {voter: self._transport.min_rtt_seconds(voter) * 1000 for voter in voters}
        slowest = max(round_trips_ms, key=round_trips_ms.__getitem__, default="")
        if not slowest or self._own_ms >= MIN_ROUND_TRIPS * round_trips_ms[slowest]:
            self._last_ok_at = self._clock()
            return ""
        if not is_urgent and self._clock() - self._last_ok_at < WARN_AFTER_SECONDS:
            return ""
        advised = advised_timeout(ADVISED_ROUND_TRIPS * round_trips_ms[slowest])
        return self._warn_once(
            advised,
            f"{slowest} takes {round_trips_ms[slowest]:.0f}ms to respond, too long for an "
            f"--election-timeout of {format_flag_duration(self._own_ms)}: set it to {advised} on "
            "all members",
        )

    def _check_peer_timeouts(self, different: Mapping[str, int]) -> str:
        """Return advice if other voters use a different timeout."""
        if not different:
            return ""
        peer_timeouts = ", ".join(
            f"{format_flag_duration(ms)} on {voter}" for voter, ms in different.items()
        )
        return self._warn_once(
            peer_timeouts,
            f"the --election-timeout is {peer_timeouts} and {format_flag_duration(self._own_ms)} "
            "here: set the same value on all members",
        )

    def _warn_once(self, key: str, advice: str) -> str:
        """Log the advice once per ``key``, because the measurements in its text keep changing."""
        if key not in self._logged:
            self._logged.add(key)
            self._events.emit("election", advice, logging.WARNING)
        return advice


def advised_timeout(needed_ms: float) -> str:
    """Return a round election timeout of at least this length, as a command-line value."""
    return format_flag_duration(next((ms for ms in ADVISED_MS if ms >= needed_ms), ADVISED_MS[-1]))
