"""A ``NodeView`` of fake components around a real replica."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from anchor.backup.scheduled.failures import BackupFailures
from anchor.backup.scheduled.host import BackupOptions
from anchor.node.events import Events
from anchor.node.machine import NodeMachine
from anchor.node.monitoring.health import Check, run_checks
from anchor.node.monitoring.metrics import Family, collect_metrics
from anchor.node.monitoring.stats import NodeStats
from anchor.raft import Configuration
from anchor.storage.log.rocks_log import LogSizes
from tests.support.node.replicas import DictStore, World


class FakeNode:
    """A member of three, with a disk that the test controls. By default it is n1, the leader."""

    def __init__(self, world: World | None = None, member_id: str = "n1") -> None:
        self.world = world or World()
        self.replica = world.replicas[member_id] if world else self.world.elect(member_id)
        self.raft: Any = self.replica.raft
        self.events = Events()
        self.machine = NodeMachine(DictStore())
        self.log = SimpleNamespace(first_index=lambda: 1, sizes=LogSizes())
        self.transport = SimpleNamespace(
            connected=lambda member_id: member_id not in self.world.cut,
            is_lost=lambda member_id: member_id in self.world.cut,
            failure_count=lambda _: 0,
            silent_seconds=lambda _: 0.1,
            round_trip_seconds=lambda _: None,
        )
        self.stats = NodeStats(self.replica, self.transport, self.events, 1.0)
        self.apply_stall = SimpleNamespace(reason="")
        self.black_holes = SimpleNamespace(reason="")
        self.timeouts = SimpleNamespace(advice="")
        self.space = SimpleNamespace(
            is_full=False,
            accepts_deletions=True,
            is_over_quota=False,
            free_bytes=100,
            reserve_bytes=10,
            quota_bytes=0,
            used_bytes=5,
            table_bytes=5,
            key_count=1,
        )
        self.snapshots = SimpleNamespace(
            newest=None, taken_at=None, save_durations=self.machine.durations, sent={}, failed={}
        )
        self.watches = SimpleNamespace(count=0)
        self.backups = SimpleNamespace(
            options=BackupOptions(Path("backups")),
            newest=None,
            failures=BackupFailures(self.events, "backups"),
        )
        self.archiver = SimpleNamespace(
            is_enabled=True,
            lag_seconds=0.0,
            restorable=SimpleNamespace(revision=1),
            failure="",
            uploaded_bytes=0,
            recorded_gaps=0,
            timeline=SimpleNamespace(marker=None),
        )
        self.membership = SimpleNamespace(
            single_node=SimpleNamespace(reason=""),
            addresses=SimpleNamespace(reason=""),
            address_family=SimpleNamespace(reason=""),
            joiner=SimpleNamespace(reason="", is_barred=False),
            bootstrap=SimpleNamespace(reason=""),
            new_voter=SimpleNamespace(check=lambda: ""),
            dead_members=SimpleNamespace(removed_count=0),
        )
        self.witness: dict[str, object] | None = None
        self.stats.sweep()  # records that it has caught up

    def witness_status(self) -> dict[str, object] | None:
        return self.witness

    def health(self) -> list[Check]:
        return run_checks(self)

    def failed(self) -> list[tuple[str, str]]:
        """Return the name and error code of each failed check."""
        return [(check.name, check.code) for check in self.health() if not check.passed]

    def metrics(self) -> list[Family]:
        return collect_metrics(self)

    def metric(self, name: str) -> Mapping[str, object]:
        """Return the samples of one metric, named without its prefix."""
        return {family.metric.name: family.samples for family in self.metrics()}[f"anchor_{name}"]

    def become(self, configuration: Configuration, **overrides: object) -> None:
        """Replace the Raft core by a fake that has this configuration."""
        raft = self.raft
        defaults = {
            "id": "n1",
            "term": 2,
            "role": raft.role,
            "leader_id": "n2",
            "commit_index": raft.commit_index,
            "last_log_index": raft.last_log_index,
            "configuration": configuration,
            "progress": {},
            "is_member_of": lambda configuration: "n1" in configuration.members,
            "is_removed": False,
            "is_learner": "n1" in configuration.learners,
        }
        self.raft = SimpleNamespace(**defaults | overrides)
