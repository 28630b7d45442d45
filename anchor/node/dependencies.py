"""The components and settings that a node is constructed from."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from anchor.backup.scheduled.host import BackupOptions, Host
from anchor.conventions.protocols import NEWEST_PROTOCOL
from anchor.fsm import Compact
from anchor.node.sync import Signal
from anchor.security.witness_location import WitnessCredentials

NO_COMPACTION = Compact()
NO_BACKUPS = BackupOptions()

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.node.events import Events
    from anchor.node.machine import NodeMachine
    from anchor.node.snapshots.receiving import SnapshotInbox
    from anchor.node.snapshots.snapshots import Thresholds
    from anchor.raft import Member, Raft
    from anchor.storage import DataDirectory
    from anchor.transport import Transport


@dataclass(frozen=True, slots=True)
class JoinOptions:
    """How a node enters a cluster."""

    learner: bool = False  # stay a non-voting member permanently
    replace: bool = False  # replace the member with the same id, whose disk is lost
    bootstrap_expect: int = 0  # bootstrap together with this many nodes; 0 only joins
    replace_lost: bool = False  # like ``replace``, but only if no data can be lost
    is_alone: bool = False  # bootstrap without waiting for an existing cluster to make contact
    rejoin: bool = False  # undo a removal that precedes this start


@dataclass(frozen=True, slots=True)
class NodeDependencies:
    """Created by :func:`anchor.node.open_node`."""

    directory: DataDirectory
    raft: Raft
    machine: NodeMachine
    transport: Transport
    local_member: Member
    origin: int
    peers: Sequence[str]
    tick_seconds: float
    election_timeout_seconds: float
    version: str
    join_options: JoinOptions
    receptions: SnapshotInbox
    thresholds: Thresholds
    events: Events
    snapshot_rate: int
    listen_host: str
    quota_bytes: int = 0
    history: Compact = NO_COMPACTION
    remove_dead_after_seconds: float = 0.0  # 0: never
    max_protocol: int = NEWEST_PROTOCOL
    backups: BackupOptions = NO_BACKUPS
    witness_location: str = ""  # from ``--witness``
    witness_credentials: WitnessCredentials = field(default_factory=WitnessCredentials)
    work_signal: Signal = field(default_factory=Signal)  # wakes the loop that runs the replica

    @property
    def backup_host(self) -> Host:
        """The parts that :mod:`anchor.backup` needs."""
        return Host(
            self.backups,
            self.directory,
            self.raft,
            self.machine,
            self.transport,
            self.events,
            self.version,
            self.thresholds.size_bytes,
        )
