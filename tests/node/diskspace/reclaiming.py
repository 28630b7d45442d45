"""The parts of a node that reclaim space, on a real directory and with a simulated clock."""

from __future__ import annotations

import os
from typing import cast

from anchor.fsm import (
    LIMITS_GRACE_SUFFIX,
    Compact,
    StateMachine,
    encode_batch,
    encode_command,
    encode_put,
    revisions_suffix,
)
from anchor.node.diskspace.compactor import StateCompactor
from anchor.node.diskspace.monitor import DiskSpaceMonitor
from anchor.node.diskspace.reclaim import CHECK_SECONDS, SpaceReclaimer
from anchor.raft import Entry, EntryKind
from anchor.storage import DataDirectory
from anchor.storage.state.blobs import GarbagePolicy
from tests.support.node.snapshot_harness import Member

VALUE_BYTES = 128 << 10
KEYS = 16
DATA_BYTES = KEYS * VALUE_BYTES


class Node(Member):
    """The parts of a node that reclaim space. ``passes`` counts compactions of the state."""

    def __init__(self, directory: DataDirectory) -> None:
        super().__init__(directory)
        self.machine: StateMachine = self.grow(1)
        self.now = 0.0
        self.passes = 0
        self._compactor = StateCompactor(
            directory, cast("DiskSpaceMonitor", None), self.snapshots, self.machine
        )
        self.merge_small_files = self._compactor.merge_small_files
        self.compact_now = self._compactor.compact_now
        self.restart()

    def restart(self) -> None:
        compactor = cast("StateCompactor", self)
        self._reclaimer = SpaceReclaimer(
            self.directory, self.snapshots, compactor, self.machine, lambda: self.now
        )

    def compact_state(self, garbage: GarbagePolicy) -> bool:
        self.passes += 1
        return self._compactor.compact_state(garbage)

    def commit(self, command: bytes) -> None:
        index = self.directory.log.last_index() + 1
        suffix = LIMITS_GRACE_SUFFIX if self.machine.revision else revisions_suffix(1)
        entry = Entry(index, 1, EntryKind.COMMAND, encode_batch(1, index, [command]) + suffix)
        self.directory.log.append([entry])
        self.machine.apply([entry])
        self.raft.last_applied = index

    def write(self, size_bytes: int, keys: int = KEYS) -> None:
        for key in range(keys):
            self.commit(encode_put(b"%d" % key, os.urandom(size_bytes)))

    def compact_history(self) -> None:
        self.commit(encode_command(Compact(self.machine.revision, 0, 0, 0)))

    def idle(self, seconds: float) -> None:
        for _ in range(int(seconds / CHECK_SECONDS)):
            self.now += CHECK_SECONDS
            assert self._reclaimer.is_due()
            assert not self._reclaimer.is_due(), "checks must not overlap"
            self._reclaimer.check()

    def data_bytes(self) -> int:
        """Return the size of all data files and write-ahead logs, counting hard links once."""
        files = [
            file
            for kind in ("sst", "blob", "log")
            for file in self.directory.path.rglob(f"*.{kind}")
        ]
        return sum({file.stat().st_ino: file.stat().st_size for file in files}.values())
