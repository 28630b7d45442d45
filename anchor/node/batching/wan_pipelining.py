"""Has rounds of writes and reads overlap where members are far apart.

Theory of operation
===================

On one machine or in one data centre a round is under way for as long as members work at it. To
begin another one meanwhile only makes more of that work, so there is one at a time, and whoever
comes late shares the next (``gathering``).

Between distant sites it is the way that takes the time, and nobody works. Who had to wait for the
round before theirs would wait half as long again. So from FAR_SECONDS on a round begins every few
milliseconds, whatever is under way: few enough to have company in each, and that processors hardly
notice them.

The way of a round is known beforehand: pings are measured all the time, and the shortest of late
tells the distance (``transport.link``). On a machine that has too much to do, those take long, too.
So a node that is late itself, compared with them, takes the others to be near.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from anchor.replica.replica import ROUNDS_IN_FLIGHT
from anchor.system.loopback import is_loopback

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from anchor.raft import Configuration, Raft
    from anchor.replica.batch_policy import Pace
    from anchor.replica.replica import Replica
    from anchor.transport import Transport

FAR_SECONDS = 0.02
SPACING_SECONDS = 0.004  # between rounds, at least
ROUNDS_ON_THE_WAY = 100  # about so many at most, however long that is
MAX_ROUNDS = 2 * ROUNDS_ON_THE_WAY  # forwarding remembers as many proposals
UNKNOWN_US = 1 << 40
LATENESS_SHARE = 0.2  # of the way: a node that is later than that has measured its own lateness
SMOOTHING = 1 / 16


def share_a_machine(configuration: Configuration) -> bool:
    """Whether the members' addresses say that all of them are on one machine."""
    addresses = {member.address for member in configuration.members.values()}
    hosts = {address.rpartition(":")[0].strip("[]") for address in addresses}
    return len(hosts) == 1 or all(map(is_loopback, hosts))


class Spaced:
    """A ``Pace`` that another one keeps, or, with a ``spacing_seconds``, the clock.

    It calls ``ask_again`` as ``Gathering`` does.
    """

    def __init__(
        self, pace: Pace, ask_again: Callable[[], None], clock: Callable[[], float] = time.monotonic
    ) -> None:
        self.spacing_seconds = 0.0
        self._pace = pace
        self._ask_again = ask_again
        self._clock = clock
        self._next_at = 0.0
        self.round_ended = pace.round_ended

    def may_begin(self, waiting: int) -> bool:
        """Whether to begin with as many as wait now."""
        if not self.spacing_seconds:
            return self._pace.may_begin(waiting)
        now = self._clock()
        if now < self._next_at:
            self._ask_again()
            return False
        self._next_at = now + self.spacing_seconds
        return True


class Distance:
    """How long the way of this node's rounds is. ``look`` now and then: it sets their paces."""

    def __init__(self, replica: Replica, transport: Transport, paces: Iterable[Spaced]) -> None:
        self._replica = replica
        self._transport = transport
        self._paces = tuple(paces)
        self._late_seconds = 0.0  # of late, on average

    def was_late(self, seconds: float) -> None:
        """So much after its time this node has done something."""
        self._late_seconds += SMOOTHING * (seconds - self._late_seconds)

    def look(self) -> None:
        """Find out how far the others are."""
        way_us = self._way_us(self._replica.raft)
        way_seconds = way_us / 1e6 if way_us < UNKNOWN_US else 0.0
        is_far = way_seconds >= max(FAR_SECONDS, self._late_seconds / LATENESS_SHARE)
        spacing = max(SPACING_SECONDS, way_seconds / ROUNDS_ON_THE_WAY) if is_far else 0.0
        for pace in self._paces:
            pace.spacing_seconds = spacing
        self._replica.let_overlap(MAX_ROUNDS if is_far else ROUNDS_IN_FLIGHT)

    def _way_us(self, raft: Raft) -> int:
        """To the leader and back, and to a majority and back, as far as that is known.

        The majority is the one that is nearest to this node: where it is not the leader itself, its
        leader's may be another one, and hardly nearer.
        """
        if not raft.configuration.voters:
            return 0
        to_majority_us = -raft.configuration.quorum_value(lambda member: -self._us_to(member))
        return to_majority_us + (0 if raft.leader_id is None else self._us_to(raft.leader_id))

    def _us_to(self, member_id: str) -> int:
        if member_id == self._replica.raft.id:
            return 0
        return round(self._transport.distance_seconds(member_id) * 1e6) or UNKNOWN_US
