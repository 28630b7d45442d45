"""The catalog of faults. Each has a name, a target and a duration, and is healed afterwards.

The faults of one *lane* run sequentially. :data:`HOSTS`, :data:`NETWORK` and :data:`HOLDERS` affect
different things, so they can run concurrently.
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
    """Return None: the fault can be injected on any system."""


class Kind(NamedTuple):
    """A kind of fault: its name for ``--faults``, and its range of durations."""

    name: str
    seconds_min: float
    seconds_max: float
    obstacle: Callable[[], str | None] = nothing  # why this system cannot inject it, if it cannot

    def seconds(self, chance: random.Random) -> float:
        """Draw a duration from a log-uniform distribution."""
        return math.exp(chance.uniform(math.log(self.seconds_min), math.log(self.seconds_max)))


class Fault(NamedTuple):
    """A fault. ``inject`` returns a context manager that injects it and heals it on exit."""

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
    Fault(FRONT, "kill -9 of a frontend", with_fronts, host.front_killed),
    Fault(FRONT, "kill -9 of all frontends", with_fronts, host.fronts_killed),
    Fault(FRONT, "pause of a frontend", with_fronts, host.front_paused),
    Fault(FRONT, "kill -9 of a main process", with_fronts, host.own_process_killed),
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
    Fault(MEMBER, "replacement of one", one, host.replaced),
]
NETWORK = [
    Fault(PARTITION, "isolation of one", one, network.cut_off),
    Fault(PARTITION, "isolation of the leader", leader, network.cut_off),
    Fault(PARTITION, "isolation of all", everybody, network.cut_off),
    Fault(PARTITION, "bridge partition", one, network.in_between),
    Fault(PARTITION, "outbound cut of one", one, network.silenced),
    Fault(PARTITION, "outbound cut of the leader", leader, network.silenced),
    Fault(PARTITION, "inbound cut of one", one, network.deafened),
    Fault(PARTITION, "inbound cut of the leader", leader, network.deafened),
    Fault(PARTITION, "flapping of one", one, network.flapping),
    Fault(TRANSFER, "leadership transfer", one, host.asked_to_lead),
    Fault(CLOCK, "clock jump", one, host.clock_set),
]
HOLDERS = [
    Fault(HOLDER_STOP, "pause of a holder", holder.with_lock, holder.stopped),
    Fault(HOLDER_STOP, "pause of a lock client", holder.one, holder.stopped),
    Fault(HOLDER_KILL, "kill -9 of a holder", holder.with_lock, holder.killed),
    Fault(HOLDER_KILL, "kill -9 of a lock client", holder.one, holder.killed),
    Fault(HOLDER_CUT, "isolation of a holder", holder.with_lock, holder.cut_off),
    Fault(HOLDER_CUT, "isolation of a lock client", holder.one, holder.cut_off),
]
LANES = (HOSTS, NETWORK, HOLDERS)
BY_NAME = {fault.name: fault for lane in LANES for fault in lane}
KINDS = tuple(dict.fromkeys(fault.kind.name for fault in BY_NAME.values()))


def possible_lanes() -> list[list[Fault]]:
    """Return the lanes without the faults that this system cannot inject."""
    return [[fault for fault in lane if fault.kind.obstacle() is None] for lane in LANES]
