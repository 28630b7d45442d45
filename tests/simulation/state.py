"""What a simulated node keeps on its disk: the log, and the state that is flushed now and then."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.fsm.stores import DictStore
from tests.raft.disk import SimulatedDisk, Write

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from anchor.raft import Entry, HardState, Ready, SnapshotMetadata

SNAPSHOTS_KEPT = 2
WRITES_PER_FLUSH = 5  # an odd number: what takes two writes is cut between them, too


class FlushingStore(DictStore):
    """A state that flushes itself whenever its buffers are full, so after any write there is."""

    def __init__(self, records: dict[bytes, bytes], flush: Callable[[], None]) -> None:
        super().__init__(records)
        self._flush = flush

    def write(self, changes: Mapping[bytes, bytes | None]) -> None:
        """Make all changes, or none."""
        super().write(changes)
        if self.writes % WRITES_PER_FLUSH == 0:
            self._flush()


class Disk(SimulatedDisk):
    """The log as the product writes it, and beside it the state with its snapshots.

    The state is written without a log of its own: after a crash it is as of its last flush. One
    that came as a snapshot takes the old one's place once the write that says so is durable.
    """

    def __init__(self) -> None:
        super().__init__()
        self.state = FlushingStore({}, self.flush)
        self.snapshots: dict[int, dict[bytes, bytes]] = {}  # by last included index
        self._flushed: dict[bytes, bytes] = {}
        # States that came as snapshots, by last included index, until the write that says so of
        # each is durable; the last one is in use.
        self._installing: dict[int, dict[bytes, bytes]] = {}
        self.writes = 0  # handed over to the log
        self.is_copy = False  # of another one, made some time ago

    def copy(self) -> Disk:
        """Give what somebody gets who copies it now: what is durable."""
        copy = Disk()
        copy.is_copy = True
        copy.durable, copy.written = self.durable.copy(), self.durable.copy()
        copy.snapshots, copy._flushed = self.snapshots.copy(), self._flushed.copy()
        copy.state = FlushingStore(copy._flushed.copy(), copy.flush)
        return copy

    # ----------------------------------------------------------------- the log

    def append(self, entries: Sequence[Entry], hard_state: HardState | None = None) -> None:
        """What ``anchor.replica.replica`` needs of a log beside reading it."""
        self.writes += 1
        self.write(Write(self.writes, hard_state, entries))

    def sync(self, count: int | None = None) -> int | None:
        """Make the oldest writes durable."""
        number = super().sync(count)
        self._finish_install()
        return number

    def crash(self, keep: int = 0) -> None:
        """Lose power amid the writes that are not durable: the oldest ``keep`` of them are."""
        super().crash(keep)
        self._finish_install()
        self._installing.clear()
        self.state = FlushingStore(self._flushed.copy(), self.flush)

    # ----------------------------------------------------------------- the state

    @property
    def is_installing(self) -> bool:
        """Whether a snapshot's state is in use that a crash would still take away."""
        return bool(self._installing)

    def flush(self) -> None:
        """Make the state durable as it is now."""
        records = self.state.records.copy()
        if self._installing:
            self._installing[max(self._installing)] = records
        else:
            self._flushed = records

    def take_snapshot(self, metadata: SnapshotMetadata, tail: int) -> None:
        """Keep the state as it is, and drop the log before it but for ``tail`` entries."""
        self.flush()
        self.snapshots[metadata.last_included_index] = self.state.records.copy()
        while len(self.snapshots) > SNAPSHOTS_KEPT:
            del self.snapshots[min(self.snapshots)]
        self.compact(metadata, tail=tail)

    def install(self, ready: Ready, records: dict[bytes, bytes]) -> DictStore:
        """Put a leader's snapshot in the place of state and log; gives the state."""
        assert ready.snapshot is not None
        snapshot = ready.snapshot.snapshot
        self.writes += 1
        self.write(Write(self.writes, ready.hard_state, (), snapshot))
        self._installing[snapshot.last_included_index] = records
        self.snapshots[snapshot.last_included_index] = records
        self.state = FlushingStore(records.copy(), self.flush)
        return self.state

    def _finish_install(self) -> None:
        """See whether the state that came as a snapshot is the one to start from by now."""
        snapshot = self.durable.snapshot
        if snapshot is not None:
            for index in [i for i in self._installing if i <= snapshot.last_included_index]:
                self._flushed = self._installing.pop(index)
