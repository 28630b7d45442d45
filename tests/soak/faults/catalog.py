"""The catalog of faults. Each has a name, a target and a duration, and is healed afterwards.

The faults of one *lane* run sequentially. :data:`HOSTS`, :data:`NETWORK` and :data:`HOLDERS` affect
different things, so they can run concurrently.
"""

from __future__ import annotations

import math
import random
from collections.abc import Callable, Collection
from contextlib import AbstractContextManager
from typing import Any, NamedTuple

from tests.soak.faults import holder, host, network
from tests.soak.faults.victims import FaultContext, all_nodes, any_node, leader
from tests.soak.hosts import Hosts
from tests.soak.workloads.lock_holder import TTL_SECONDS
from tests.support.cluster.loop_disk import unavailable_reason as no_disks
from tests.support.cluster.network import unavailable_reason as no_rules


def always_available() -> None:
    """Return None: the fault can be injected on any system."""


class Kind(NamedTuple):
    """A kind of fault: its name for ``--faults``, and its range of durations."""

    name: str
    min_seconds: float
    max_seconds: float
    unavailable_reason: Callable[[], str | None] = (
        always_available  # why this system cannot inject it, if it cannot
    )

    def draw_seconds(self, rng: random.Random) -> float:
        """Draw a duration from a log-uniform distribution."""
        return math.exp(rng.uniform(math.log(self.min_seconds), math.log(self.max_seconds)))


class Fault(NamedTuple):
    """A fault. ``inject`` returns a context manager that injects it and heals it on exit."""

    kind: Kind
    name: str
    choose_victims: Callable[[Hosts, random.Random], Collection[Any]]
    inject: Callable[[FaultContext[Any]], AbstractContextManager[None]]


KILL = Kind("kill", 0.01, 0.5)
POWER = Kind("power", 0.01, 0.5, no_disks)
PAUSE = Kind("pause", 0.1, 10.0)
FSYNC = Kind("disk", 0.5, 2.0)
FULL_DISK = Kind("disk", 0.5, 2.0, no_disks)
PARTITION = Kind("partition", 0.5, 3.0, no_rules)
MEMBER = Kind("member", 0.01, 0.5)
TRANSFER = Kind("transfer", 0.01, 0.5)
CLOCK = Kind("clock", 0.01, 0.5)
HOLDER_STOP = Kind("holder-stop", TTL_SECONDS + 0.5, 3 * TTL_SECONDS)
HOLDER_KILL = Kind("holder-kill", 0.01, 0.5)
HOLDER_CUT = Kind("holder-cut", 0.5, 2 * TTL_SECONDS, no_rules)

HOSTS = [
    Fault(KILL, "kill -9 of one", any_node, host.killed),
    Fault(KILL, "kill -9 of the leader", leader, host.killed),
    Fault(KILL, "kill -9 of all", all_nodes, host.killed),
    Fault(KILL, "kill -9 of a main process", any_node, host.main_process_killed),
    Fault(POWER, "power cut of one", any_node, host.without_power),
    Fault(POWER, "power cut of the leader", leader, host.without_power),
    Fault(POWER, "power cut of all", all_nodes, host.without_power),
    Fault(PAUSE, "pause of one", any_node, host.paused),
    Fault(PAUSE, "pause of the leader", leader, host.paused),
    Fault(FSYNC, "slow fsync of one", any_node, host.slow_fsync),
    Fault(FSYNC, "slow fsync of the leader", leader, host.slow_fsync),
    Fault(FSYNC, "failing fsync of one", any_node, host.failing_fsync),
    Fault(FULL_DISK, "full disk of one", any_node, host.full_disk),
    Fault(FULL_DISK, "full disk of the leader", leader, host.full_disk),
    Fault(MEMBER, "replacement of one", any_node, host.replaced),
]
NETWORK = [
    Fault(PARTITION, "isolation of one", any_node, network.isolated),
    Fault(PARTITION, "isolation of the leader", leader, network.isolated),
    Fault(PARTITION, "isolation of all", all_nodes, network.isolated),
    Fault(PARTITION, "bridge partition", any_node, network.bridged),
    Fault(PARTITION, "outbound cut of one", any_node, network.outbound_cut),
    Fault(PARTITION, "outbound cut of the leader", leader, network.outbound_cut),
    Fault(PARTITION, "inbound cut of one", any_node, network.inbound_cut),
    Fault(PARTITION, "inbound cut of the leader", leader, network.inbound_cut),
    Fault(PARTITION, "flapping of one", any_node, network.flapping),
    Fault(TRANSFER, "leadership transfer", any_node, host.leadership_transfer),
    Fault(CLOCK, "clock jump", any_node, host.clock_jump),
]
HOLDERS = [
    Fault(HOLDER_STOP, "pause of a holder", holder.current_holder, holder.paused),
    Fault(HOLDER_STOP, "pause of a lock client", holder.any_client, holder.paused),
    Fault(HOLDER_KILL, "kill -9 of a holder", holder.current_holder, holder.killed),
    Fault(HOLDER_KILL, "kill -9 of a lock client", holder.any_client, holder.killed),
    Fault(HOLDER_CUT, "isolation of a holder", holder.current_holder, holder.isolated),
    Fault(HOLDER_CUT, "isolation of a lock client", holder.any_client, holder.isolated),
]
LANES = (HOSTS, NETWORK, HOLDERS)
BY_NAME = {fault.name: fault for lane in LANES for fault in lane}
KINDS = tuple(dict.fromkeys(fault.kind.name for fault in BY_NAME.values()))


def possible_lanes() -> list[list[Fault]]:
    """Return the lanes without the faults that this system cannot inject."""
    return [[fault for fault in lane if fault.kind.unavailable_reason() is None] for lane in LANES]
