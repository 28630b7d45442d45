"""What can happen to a cluster: each fault has a name, begins, lasts, and is healed.

Those of one *lane* come one after the other; :data:`HOSTS` strikes hosts, :data:`NETWORK` what is
between them, and :data:`HOLDERS` those who hold locks, so that they can go on beside each other.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any, NamedTuple

from tests.cluster.network import unavailable_reason as no_rules
from tests.cluster.power import unavailable_reason as no_disks
from tests.soak import holder_faults as holder
from tests.soak import host_faults as host
from tests.soak import network_faults as network
from tests.soak.holder import TTL_SECONDS
from tests.soak.victims import Aim, everybody, leader, one, with_fronts

if TYPE_CHECKING:
    import random
    from collections.abc import Callable, Collection
    from contextlib import AbstractContextManager

    from tests.soak.hosts import Hosts


def nothing() -> None:
    """No obstacle."""


class Kind(NamedTuple):
    """What faults have in common: what they count as, and how long they last."""

    name: str
    seconds_min: float
    seconds_max: float
    obstacle: Callable[[], str | None] = nothing  # says why it cannot happen here, if it cannot

    def seconds(self, chance: random.Random) -> float:
        """How long it lasts this time: as often from 0.1 to 1 s as from 1 to 10 s."""
        return math.exp(chance.uniform(math.log(self.seconds_min), math.log(self.seconds_max)))


class Fault(NamedTuple):
    """``strike`` gives a context: what it does begins with it, and is healed after it."""

    kind: Kind
    name: str
    whom: Callable[[Hosts, random.Random], Collection[Any]]
    strike: Callable[[Aim[Any]], AbstractContextManager[None]]


KILL = Kind("kill", 0.01, 0.5)
FRONT = Kind("front", 0.1, 5.0)
POWER = Kind("power", 0.01, 0.5, no_disks)
PAUSE = Kind("pause", 0.1, 10.0)
FSYNC = Kind("disk", 0.5, 2.0)
ROOM = Kind("disk", 0.5, 2.0, no_disks)
PARTITION = Kind("partition", 0.5, 3.0, no_rules)
MEMBER = Kind("member", 0.01, 0.5)
TRANSFER = Kind("transfer", 0.01, 0.5)
CLOCK = Kind("clock", 0.01, 0.5)
HOLDER_STOP = Kind("holder-stop", TTL_SECONDS + 0.5, 3 * TTL_SECONDS)
HOLDER_KILL = Kind("holder-kill", 0.01, 0.5)
HOLDER_CUT = Kind("holder-cut", 0.5, 2 * TTL_SECONDS, no_rules)

HOSTS = [
    Fault(KILL, "kill -9 of one", one, host.killed),
    Fault(KILL, "kill -9 of the leader", leader, host.killed),
    Fault(KILL, "kill -9 of all", everybody, host.killed),
    Fault(FRONT, "a front process killed", with_fronts, host.front_killed),
    Fault(FRONT, "all front processes killed", with_fronts, host.fronts_killed),
    Fault(FRONT, "a front process paused", with_fronts, host.front_paused),
    Fault(FRONT, "the node behind front processes killed", with_fronts, host.own_process_killed),
    Fault(POWER, "power cut of one", one, host.without_power),
    Fault(POWER, "power cut of the leader", leader, host.without_power),
    Fault(POWER, "power cut of all", everybody, host.without_power),
    Fault(PAUSE, "pause of one", one, host.paused),
    Fault(PAUSE, "pause of the leader", leader, host.paused),
    Fault(FSYNC, "slow fsync of one", one, host.slow_fsync),
    Fault(FSYNC, "slow fsync of the leader", leader, host.slow_fsync),
    Fault(FSYNC, "failing fsync of one", one, host.failing_fsync),
    Fault(ROOM, "full disk of one", one, host.full_disk),
    Fault(ROOM, "full disk of the leader", leader, host.full_disk),
    Fault(MEMBER, "one replaced", one, host.replaced),
]
NETWORK = [
    Fault(PARTITION, "one cut off", one, network.cut_off),
    Fault(PARTITION, "the leader cut off", leader, network.cut_off),
    Fault(PARTITION, "all cut off", everybody, network.cut_off),
    Fault(PARTITION, "one in between", one, network.in_between),
    Fault(PARTITION, "one not heard", one, network.silenced),
    Fault(PARTITION, "the leader not heard", leader, network.silenced),
    Fault(PARTITION, "one that does not hear", one, network.deafened),
    Fault(PARTITION, "the leader does not hear", leader, network.deafened),
    Fault(PARTITION, "one flapping", one, network.flapping),
    Fault(TRANSFER, "one asked to lead", one, host.asked_to_lead),
    Fault(CLOCK, "a clock jumps", one, host.clock_set),
]
HOLDERS = [
    Fault(HOLDER_STOP, "a holder stopped", holder.with_lock, holder.stopped),
    Fault(HOLDER_STOP, "one in line stopped", holder.one, holder.stopped),
    Fault(HOLDER_KILL, "kill -9 of a holder", holder.with_lock, holder.killed),
    Fault(HOLDER_KILL, "kill -9 of one in line", holder.one, holder.killed),
    Fault(HOLDER_CUT, "a holder cut off", holder.with_lock, holder.cut_off),
    Fault(HOLDER_CUT, "one in line cut off", holder.one, holder.cut_off),
]
LANES = (HOSTS, NETWORK, HOLDERS)
BY_NAME = {fault.name: fault for lane in LANES for fault in lane}
KINDS = tuple(dict.fromkeys(fault.kind.name for fault in BY_NAME.values()))


def possible_lanes() -> list[list[Fault]]:
    """Leave out what cannot happen here."""
    return [[fault for fault in lane if fault.kind.obstacle() is None] for lane in LANES]
