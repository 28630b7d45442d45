"""A simulated node's disk: the log, and the state, which is flushed periodically."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from anchor.fsm.encoding.records import CONFIGURATION_KEY
from anchor.raft import Entry, HardState, Ready, SnapshotMetadata, WitnessRecord
from anchor.storage.state.separation import allows_separation
from tests.support.fsm.stores import DictStore
from tests.support.raft.disk import SimulatedDisk, Write

SNAPSHOTS_KEPT = 2
WRITES_PER_FLUSH = 5  # odd, so that flushes also fall between two related writes


class FlushingStore(DictStore):
    """A store that flushes every few writes, as a real one does when its buffers fill."""

    def __init__(self, records: dict[bytes, bytes], flush: Callable[[], None]) -> None:
        super().__init__(records, separates=allows_separation(records.get(CONFIGURATION_KEY)))
        self._flush = flush

    def write(self, changes: Mapping[bytes, bytes | None]) -> None:
        """Apply the changes atomically."""
        self.separates |= allows_separation(changes.get(CONFIGURATION_KEY))
        super().write(changes)
        if self.writes % WRITES_PER_FLUSH == 0:
            self._flush()


class Disk(SimulatedDisk):
    """The log, the state and its snapshots.

    The state has no write-ahead log of its own, so a crash reverts it to its last flush. An
    installed snapshot replaces the old state once the log write that records it is durable.
    """

    def __init__(self) -> None:
        super().__init__()
        self.state = FlushingStore({}, self.flush)
        self.snapshots: dict[int, dict[bytes, bytes]] = {}  # by last included index
        self._flushed: dict[bytes, bytes] = {}
        # Installed snapshot states whose log write is not durable yet, by last included index. The
        # newest is in use.
        self._installing: dict[int, dict[bytes, bytes]] = {}
        self.writes = 0  # number of log writes
        self.is_copy = False  # True if this is an old copy of another disk
        # The newest witness record that the node has seen, and whether it has seen a rollback.
        self.witness_memory: tuple[WitnessRecord | None, bool] = (None, False)

    def copy(self) -> Disk:
        """Return a copy of the durable contents."""
        copy = Disk()
        copy.is_copy, copy.witness_memory = True, self.witness_memory
        copy.durable, copy.written = self.durable.copy(), self.durable.copy()
        copy.snapshots, copy._flushed = self.snapshots.copy(), self._flushed.copy()
        copy.state = FlushingStore(copy._flushed.copy(), copy.flush)
        return copy

    # ----------------------------------------------------------------- the log

    def append(self, entries: Sequence[Entry], hard_state: HardState | None = None) -> None:
        """Append entries and the hard state, without syncing."""
        self.writes += 1
        self.write(Write(self.writes, hard_state, entries))

    def sync(self, count: int | None = None) -> int | None:
        """Make the oldest writes durable."""
        number = super().sync(count)
        self._finish_install()
        return number

    def crash(self, keep: int = 0) -> None:
        """Lose power. The oldest ``keep`` unsynced writes survive."""
        super().crash(keep)
        self._finish_install()
        self._installing.clear()
        self.state = FlushingStore(self._flushed.copy(), self.flush)

    # ----------------------------------------------------------------- the state

    @property
    def is_installing(self) -> bool:
        """Whether an installed snapshot is in use that a crash would still undo."""
        return bool(self._installing)

    def flush(self) -> None:
        """Make the current state durable."""
        records = self.state.records.copy()
        if self._installing:
            self._installing[max(self._installing)] = records
        else:
            self._flushed = records

    def take_snapshot(self, metadata: SnapshotMetadata, tail: int) -> None:
        """Snapshot the state and truncate the log before it, keeping ``tail`` entries."""
        self.flush()
        self.snapshots[metadata.last_included_index] = self.state.records.copy()
        while len(self.snapshots) > SNAPSHOTS_KEPT:
            del self.snapshots[min(self.snapshots)]
        self.compact(metadata, tail=tail)

    def install(self, ready: Ready, records: dict[bytes, bytes]) -> DictStore:
        """Replace the state and the log with a leader's snapshot, and return the new state."""
        assert ready.snapshot is not None
        snapshot = ready.snapshot.snapshot
        self.writes += 1
        self.write(Write(self.writes, ready.hard_state, (), snapshot))
        self._installing[snapshot.last_included_index] = records
        self.snapshots[snapshot.last_included_index] = records
        self.state = FlushingStore(records.copy(), self.flush)
        return self.state

    def _finish_install(self) -> None:
        """Make an installed snapshot the recovery state once its log write is durable."""
        snapshot = self.durable.snapshot
        if snapshot is not None:
            for index in [i for i in self._installing if i <= snapshot.last_included_index]:
                self._flushed = self._installing.pop(index)
