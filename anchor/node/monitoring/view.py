"""The components of a node that ``/status``, ``/metrics`` and ``/readyz`` report on."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.backup.continuous.archiver import Archiver
    from anchor.backup.scheduled.scheduler import BackupScheduler
    from anchor.documents.status import Witness
    from anchor.node.detectors.black_holes import BlackHoleGuard
    from anchor.node.diskspace.monitor import DiskSpaceMonitor
    from anchor.node.events import Events
    from anchor.node.machine import NodeMachine
    from anchor.node.membership.membership import Membership
    from anchor.node.monitoring.apply_stall import ApplyStall
    from anchor.node.monitoring.stats import NodeStats
    from anchor.node.monitoring.timeout_advice import TimeoutAdvisor
    from anchor.node.snapshots.snapshots import SnapshotManager
    from anchor.node.watch.fan_out import WatchHub
    from anchor.raft import Raft
    from anchor.replica.replica import Replica
    from anchor.storage import RocksLog
    from anchor.transport import Transport


class NodeView(NamedTuple):
    """References to the live components. The reports only read them."""

    raft: Raft
    replica: Replica
    machine: NodeMachine
    log: RocksLog
    transport: Transport
    events: Events
    membership: Membership
    stats: NodeStats
    space: DiskSpaceMonitor
    snapshots: SnapshotManager
    watches: WatchHub
    backups: BackupScheduler
    archiver: Archiver
    apply_stall: ApplyStall
    timeouts: TimeoutAdvisor
    black_holes: BlackHoleGuard
    witness_status: Callable[[], Witness | None] = lambda: None
