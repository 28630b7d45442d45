"""A member with real snapshots and a fake Raft core."""

from __future__ import annotations

from collections.abc import Callable
from typing import cast

import gevent

from anchor.fsm import StateMachine
from anchor.node.events import Events
from anchor.node.snapshots.snapshots import SnapshotManager, Thresholds
from anchor.raft import Raft
from anchor.storage import DataDirectory, StorageError
from tests.support.storage.builders import configuration
from tests.support.storage.snapshots import grow
from tests.support.waiting import run_until


class FakeRaft:
    """The parts of the Raft core that the snapshot manager uses."""

    id = "node1"
    configuration = configuration()
    last_applied = 0
    is_removed = False


class Member:
    """A data directory with its snapshot manager and a fake core."""

    def __init__(self, directory: DataDirectory) -> None:
        self.directory = directory
        self.raft = FakeRaft()
        self.deaths: list[StorageError] = []
        self.events = Events()
        self.apply_seconds = 0.0
        self.snapshots = SnapshotManager(
            directory,
            cast("Raft", self.raft),
            Thresholds(40, 1 << 20),
            self.events,
            die=self.deaths.append,
            apply_seconds=lambda: self.apply_seconds,
        )

    def grow(self, last_index: int) -> StateMachine:
        """Append and apply entries up to this index."""
        machine = grow(self.directory, last_index)
        self.raft.last_applied = machine.applied_index
        return machine

    @property
    def taken(self) -> list[int]:
        """The snapshots' indexes, newest first. Read from names, as one may be half deleted."""
        names = [entry.name for entry in self.directory.snapshots.path.glob("0*-0*")]
        return sorted((int(name.split("-")[1]) for name in names), reverse=True)

    @property
    def first_index(self) -> int:
        """The first index of the log."""
        return self.directory.log.first_index()

    def run_until(self, condition: Callable[[], bool]) -> None:
        """Run the snapshot manager until the condition holds."""
        runner = gevent.spawn(self.snapshots.run)
        try:
            run_until(condition, 60)
        finally:
            runner.kill()
        runner.get()
