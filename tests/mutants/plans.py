"""Simulation plans that trigger one hazard repeatedly, without relying on chance.

Random plans change whenever their generator is improved. These are fixed, and so is what they
detect.
"""

from __future__ import annotations

from collections.abc import Callable

from anchor.fsm import Compact
from tests.simulation.faults.admin import ChangeMembers, Compaction, Join, LeadershipTransfer
from tests.simulation.faults.basic import (
    ANY,
    FOLLOWER,
    LEADER,
    TRIGGERING,
    BridgePartition,
    ClockSkew,
    Crash,
    Fault,
    OneWayPartition,
    Partition,
    Pause,
    SlowDisk,
)
from tests.simulation.faults.triggers import Trigger
from tests.simulation.plan import FAULT_PHASE_MS, Plan
from tests.simulation.workloads.requests import Deduplication
from tests.simulation.world.network import NetworkConditions


def repeated(
    every_ms: int, fault: Callable[[float], Fault], first_ms: int = 500
) -> tuple[Fault, ...]:
    """Return the fault repeated every ``every_ms``."""
    return tuple(fault(float(at_ms)) for at_ms in range(first_ms, int(FAULT_PHASE_MS), every_ms))


def set_voters(at_ms: float, *voters: str) -> Fault:
    """Return a membership change that makes n1 and these nodes the only voters."""
    learners = tuple(i for i in ("n2", "n3", "n4", "n5") if i not in voters)
    return ChangeMembers(at_ms, ANY, 1200, voters=("n1", *voters), learners=learners)


DEPOSED = Plan(  # leaders with unreplicated entries are partitioned, then return
    0,
    voters=5,
    think_ms=20.0,
    election_ticks=10,
    lease_read_ratio=0.9,
    network=NetworkConditions(5.0),
    faults=repeated(
        1500,
        lambda at_ms: Partition(at_ms, LEADER, 1400, companions=1, trigger=Trigger.UNCOMMITTED),
    ),
)

CRASHING_LEADERS = Plan(  # leaders lose power as soon as they have uncommitted entries
    0,
    think_ms=20.0,
    election_ticks=10,
    network=NetworkConditions(5.0, late=0.1),
    sync_ms=15.0,
    faults=repeated(1500, lambda at_ms: Crash(at_ms, LEADER, 400, trigger=Trigger.UNCOMMITTED))
    + repeated(2500, lambda at_ms: Crash(at_ms, LEADER, 300, trigger=Trigger.ELECTED), 650),
)

PAUSED_LEADERS = Plan(  # leaders are partitioned and paused during an election, then get reads
    0,
    clients=6,
    think_ms=30.0,
    election_ticks=10,
    read_ratio=0.7,
    lease_read_ratio=0.9,
    faults=repeated(2500, lambda at_ms: Partition(at_ms, LEADER, 2000))
    + repeated(2500, lambda at_ms: Pause(at_ms, LEADER, 1600)),
)

ETCD_CLIENTS = Plan(  # etcd clients use all members, some lagging or about to lose power
    0,
    clients=1,
    keys=2,
    etcd_clients=3,
    think_ms=20.0,
    election_ticks=10,
    conditional_ratio=0.6,
    transaction_ratio=0.3,
    network=NetworkConditions(5.0),
    faults=repeated(1500, lambda at_ms: Crash(at_ms, LEADER, 400, trigger=Trigger.UNCOMMITTED))
    + repeated(1700, lambda at_ms: Partition(at_ms, FOLLOWER, 800)),
)

ETCD_TIMEOUTS = Plan(  # etcd clients wait at followers partitioned after forwarding a write
    0,
    clients=1,
    keys=2,
    etcd_clients=6,
    read_ratio=0.1,
    think_ms=20.0,
    election_ticks=10,
    network=NetworkConditions(5.0),
    faults=repeated(
        1000, lambda at_ms: Partition(at_ms, FOLLOWER, 2900, trigger=Trigger.UNCOMMITTED)
    ),
)

SLOW_CLOCK = Plan(  # the leader's clock nearly stops when it is partitioned
    0,
    think_ms=40.0,
    election_ticks=10,
    read_ratio=0.7,
    lease_read_ratio=0.0,
    faults=repeated(2500, lambda at_ms: ClockSkew(at_ms, LEADER, 2000, 0.1))
    + repeated(2500, lambda at_ms: Partition(at_ms, LEADER, 2000)),
)

FALSE_ALARMS = Plan(  # followers give up on partitioned leaders that serve lease reads
    0,
    think_ms=30.0,
    lease_read_ratio=1.0,
    false_reports=300,
    faults=repeated(2000, lambda at_ms: Partition(at_ms, LEADER, 900)),
)

BRIDGED = Plan(  # one follower reaches both the leader and a would-be candidate
    0,
    think_ms=100.0,
    election_ticks=10,
    read_ratio=0.95,
    lease_read_ratio=1.0,
    network=NetworkConditions(10.0),
    faults=repeated(1600, lambda at_ms: BridgePartition(at_ms, FOLLOWER, 1300)),
)

ONE_WAY_TRANSFERS = Plan(  # leaders stop receiving messages when they start a transfer
    0,
    clients=6,
    think_ms=20.0,
    election_ticks=10,
    lease_read_ratio=0.8,
    faults=repeated(1000, lambda at_ms: LeadershipTransfer(at_ms, FOLLOWER))
    + repeated(
        1000,
        lambda at_ms: OneWayPartition(
            at_ms, TRIGGERING, 600, inbound=True, trigger=Trigger.TRANSFERRING
        ),
        400,
    ),
)

LATE_MESSAGES = Plan(  # messages of one term arrive in a later term of the same leader
    0,
    think_ms=30.0,
    election_ticks=10,
    network=NetworkConditions(5.0, duplication=0.5, late=0.4, late_ms=2500.0),
    faults=repeated(400, lambda at_ms: LeadershipTransfer(at_ms, FOLLOWER)),
)

TRANSFERS = Plan(  # constant leadership transfers
    0,
    deduplication=(Deduplication.NONE,),
    think_ms=10.0,
    election_ticks=10,
    read_ratio=0.2,
    network=NetworkConditions(15.0),
    faults=repeated(300, lambda at_ms: LeadershipTransfer(at_ms, FOLLOWER))
    + repeated(300, lambda at_ms: LeadershipTransfer(at_ms, FOLLOWER), 540)
    + repeated(900, lambda at_ms: Crash(at_ms, FOLLOWER, 100), 1000),
)

MEMBERSHIP_CHANGES = Plan(  # the leader is partitioned during membership changes
    0,
    spares=2,
    think_ms=40.0,
    election_ticks=10,
    faults=repeated(1500, lambda at_ms: set_voters(at_ms, "n4", "n5"))
    + repeated(1500, lambda at_ms: set_voters(at_ms, "n2", "n3"), 1250)
    + repeated(
        750,
        lambda at_ms: Partition(at_ms, TRIGGERING, 600, companions=2, trigger=Trigger.CHANGING),
        1240,
    ),
)

UNEVEN_DISKS = Plan(  # two members sync so slowly that leaders change meanwhile
    0,
    voters=5,
    think_ms=20.0,
    election_ticks=10,
    faults=(
        SlowDisk(0, "n1", 8000, 900.0),
        SlowDisk(0, "n2", 8000, 900.0),
        *repeated(
            1500,
            lambda at_ms: Partition(at_ms, LEADER, 700, companions=1, trigger=Trigger.UNCOMMITTED),
        ),
        *repeated(2500, lambda at_ms: Crash(at_ms, "n1", 50), 2400),
        *repeated(2500, lambda at_ms: Crash(at_ms, "n2", 50), 2700),
    ),
)

SLOW_LEADER = Plan(  # followers commit entries before the leader's disk has them
    0,
    think_ms=20.0,
    election_ticks=10,
    lease_read_ratio=0.9,
    faults=repeated(1500, lambda at_ms: SlowDisk(at_ms, LEADER, 1000, 300.0)),
)

NO_QUORUM = Plan(  # nothing commits for longer than the request timeout
    0,
    voters=2,
    deduplication=(Deduplication.NONE,),
    think_ms=20.0,
    election_ticks=10,
    faults=repeated(3500, lambda at_ms: Crash(at_ms, FOLLOWER, 2700, trigger=Trigger.UNCOMMITTED)),
)

LAGGING_FOLLOWERS = Plan(  # followers lag enough to need a snapshot, while their clients wait
    0,
    clients=6,
    deduplication=(Deduplication.NONE,),
    think_ms=10.0,
    election_ticks=10,
    read_ratio=0.1,
    snapshot_entries=10,
    faults=repeated(
        900, lambda at_ms: Partition(at_ms, FOLLOWER, 600, trigger=Trigger.UNCOMMITTED)
    ),
)

JOINING = Plan(  # nodes join when they have a long log to catch up on
    0,
    spares=2,
    clients=8,
    think_ms=5.0,
    read_ratio=0.0,
    faults=(Join(2500, "n4", 2000), Join(3500, "n5", 2000)),
)

RETRIES = Plan(  # writes are so slow that clients retry them
    0,
    keys=1,
    deduplication=(Deduplication.SESSION, Deduplication.KEY),
    read_ratio=0.1,
    sync_ms=350.0,
)

OUT_OF_ORDER = Plan(  # messages are reordered
    0,
    clients=8,
    think_ms=5.0,
    read_ratio=0.0,
    network=NetworkConditions(10.0, duplication=0.2, late=0.3, late_ms=100.0),
)

REJOINING = Plan(  # membership changes, snapshots and restarts
    0,
    spares=2,
    think_ms=20.0,
    election_ticks=10,
    snapshot_entries=10,
    faults=repeated(1500, lambda at_ms: set_voters(at_ms, "n4", "n5"))
    + repeated(1500, lambda at_ms: set_voters(at_ms, "n2", "n3"), 1250)
    + repeated(400, lambda at_ms: Crash(at_ms, ANY, 100)),
)

WATCHES = Plan(  # watchers switch nodes, and nodes lag and receive snapshots
    0,
    clients=6,
    think_ms=20.0,
    transaction_ratio=0.4,
    watchers=4,
    election_ticks=10,
    snapshot_entries=20,
    history=Compact(kept_ms=300, kept_revisions=40),
    faults=repeated(1300, lambda at_ms: Crash(at_ms, FOLLOWER, 200))
    + repeated(1300, lambda at_ms: Partition(at_ms, FOLLOWER, 700), 900),
)

LOCK_CONTENTION = Plan(  # several clients contend for one lock, and are paused and killed
    0,
    clients=1,
    lock_clients=3,
    fault_phase_ms=20_000.0,
)

SEMAPHORE_CONTENTION = Plan(  # the same for a semaphore, whose clients disagree on the limit
    1,
    clients=1,
    lock_clients=5,
    lock_limits=(2, 3, 3),
)

SHARED_SCHEDULE = Plan(  # processes with wrong clocks claim ticks while leaders lose power
    0,
    clients=1,
    think_ms=500.0,
    tick_clients=3,
    election_ticks=10,
    faults=repeated(2000, lambda at_ms: Crash(at_ms, LEADER, 400, trigger=Trigger.UNCOMMITTED)),
)

COMPACTIONS = Plan(  # operators compact the history repeatedly
    0,
    think_ms=20.0,
    watchers=2,
    faults=repeated(200, lambda at_ms: Compaction(at_ms, ANY)),
)

LARGE_LEASES = Plan(  # leases end as large ones do, while members lose power and take snapshots
    0,
    clients=1,
    watchers=3,
    ttl_holders=6,
    etcd_clients=2,
    purges_sessions=True,
    election_ticks=10,
    snapshot_entries=15,
    faults=repeated(700, lambda at_ms: Crash(at_ms, FOLLOWER, 300)),
)

EARLY_COMMITS = Plan(  # followers commit long before the leader, and the disks finish in any order
    0,
    clients=6,
    think_ms=20.0,
    lease_read_ratio=0.0,
    network=NetworkConditions(10.0),
    sync_ms=30.0,
)

LATE_ACKNOWLEDGEMENTS = Plan(  # reads overtake the acknowledgements of entries committed early
    0,
    clients=16,
    think_ms=60.0,
    read_ratio=0.95,
    lease_read_ratio=0.0,
    watchers=3,
    network=NetworkConditions(1.0, loss=0.1, late=0.2, late_ms=100.0),
    faults=(SlowDisk(1500, FOLLOWER, FAULT_PHASE_MS, 100.0),),
)
