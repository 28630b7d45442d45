"""As much of a node as tells how it is, around a real replica."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, cast

from anchor.node.backups.failures import BackupFailures
from anchor.node.backups.options import BackupOptions
from anchor.node.events import Events
from anchor.node.monitoring.health import run_checks
from anchor.node.monitoring.metrics import figures_of
from anchor.node.monitoring.stats import NodeStats
from anchor.node.monitoring.timing import TimedMachine
from anchor.storage import MemoryLog
from tests.fsm.stores import DictStore
from tests.replica.replicas import World

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.node.dependencies import NodeDependencies
    from anchor.node.monitoring.metrics import Family
    from anchor.node.node import Node
    from anchor.raft import Configuration
    from anchor.transport import Transport


class FakeNode:
    """n1 of three, which leads, with a disk that is whatever the test says."""

    def __init__(self) -> None:
        self.world = World()
        self.replica = self.world.elect("n1")
        self.raft: Any = self.replica.raft
        self.events = Events()
        self.machine = TimedMachine(DictStore())
        self.transport = SimpleNamespace(
            connected=lambda member_id: member_id not in self.world.cut,
            silent_seconds=lambda _: 0.1,
            round_trip_seconds=lambda _: None,
        )
        transport = cast("Transport", self.transport)
        self.vitals = NodeStats(self.replica, transport, self.events, 1.0)
        self.apply_stall = SimpleNamespace(reason="")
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
        self.first_log_index, self.session_count = 1, 0
        self.revision, self.compacted, self.history_bytes = 3, 1, lambda: 7
        self.watches = SimpleNamespace(count=0)
        self.archivist = SimpleNamespace(
            options=BackupOptions(Path("backups")),
            newest=None,
            failures=BackupFailures(self.events, "backups"),
        )
        self.membership = SimpleNamespace(
            alone=SimpleNamespace(reason=""),
            addresses=SimpleNamespace(reason=""),
            joiner=SimpleNamespace(reason=""),
            bootstrap=SimpleNamespace(reason=""),
            dead=SimpleNamespace(removed=0),
        )
        self.run()

    def run(self) -> None:
        """Let it see, twice, that it has applied all there is."""
        for _ in range(2):
            self.vitals.sweep()

    @property
    def applied_index(self) -> int:
        """How far it is."""
        return self.raft.last_applied  # type: ignore[no-any-return]  # the raft may be a fake

    def health(self) -> Any:  # noqa: ANN401 - see checks_of
        """What /readyz says."""
        return run_checks(cast("Node", self))

    def failed(self) -> list[tuple[str, str]]:
        """What is wrong, and its code."""
        return [(check.name, check.code) for check in self.health() if not check.passed]

    def figures(self) -> list[Family]:
        """All that is measured."""
        parts = SimpleNamespace(
            machine=self.machine,
            transport=self.transport,
            directory=SimpleNamespace(log=SimpleNamespace(sizes=SizelessLog())),
        )
        return figures_of(cast("Node", self), cast("NodeDependencies", parts))

    def figure(self, name: str) -> Mapping[str, object]:
        """One family's samples."""
        return {family.metric.name: family.samples for family in self.figures()}[f"anchor_{name}"]

    def become(self, configuration: Configuration, **facts: object) -> None:
        """Let its core be in this configuration."""
        raft = self.raft
        self.raft = SimpleNamespace(
            **{
                "id": "n1",
                "term": 2,
                "role": raft.role,
                "leader_id": "n2",
                "commit_index": raft.commit_index,
                "last_applied": raft.last_applied,
                "last_log_index": raft.last_log_index,
                "configuration": configuration,
                "progress": {},
                "is_in": lambda configuration: "n1" in configuration.members,
                "is_removed": False,
                "is_learner": "n1" in configuration.learners,
            }
            | facts
        )


class SizelessLog(MemoryLog):
    """As much of a log as a figure needs."""

    def bytes_after(self, index: int) -> int:
        """Nothing."""
        return index
