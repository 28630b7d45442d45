"""Compactions that free the space of deleted data while writes are rejected."""

from __future__ import annotations

from types import SimpleNamespace
from typing import cast

from anchor.fsm import StateMachine
from anchor.node.diskspace.compactor import HISTORY_THRESHOLD_BYTES, PAUSE_SECONDS, StateCompactor
from anchor.node.diskspace.monitor import DiskSpaceMonitor
from anchor.node.snapshots.snapshots import MAX_REST_SECONDS, SnapshotManager
from anchor.storage import DataDirectory
from anchor.storage.rocks import ORDINARY


class FakeDisk:
    """A disk that the test controls. Compacting a slice takes a second."""

    def __init__(self) -> None:
        self.slices_that_fit = 9
        self.spare_bytes, self.live_bytes = 0, 100
        self.removed_bytes = 5
        self.has_stopped_compacting = False
        self.now = 0.0
        self.log: list[str] = []
        self.space = SimpleNamespace(needs_compaction=True)
        self.directory = SimpleNamespace(
            slice_bytes=lambda: self.slices_that_fit and ORDINARY.slice_bytes,
            can_flush=lambda: True,
            full_compaction_limit_bytes=lambda: self.spare_bytes,
            state=SimpleNamespace(
                flush=lambda: None,
                end_of_slice=lambda start, _: None if start else b"m",
                is_within=self.is_within,
                has_stopped_compacting=lambda: self.has_stopped_compacting,
                compact=lambda *_: self.compact(),
                compact_references=lambda: None,
                blob_files=list,
                blob_bytes=lambda: 100,
                garbage_bytes=lambda: 7,
                compression_ratio=lambda: 0.5,
            ),
        )
        snapshots = SimpleNamespace(run_exclusive=lambda call: call(), reopen_state=self.reopen)
        self.revocations: set[bytes] = set()
        machine = SimpleNamespace(
            revocations=self.revocations,
            flush=lambda: self.log.append("flush"),
            trimmed_history=lambda: (self.removed_bytes, (b"h", b"h5")),
        )
        self.compactor = StateCompactor(
            cast("DataDirectory", self.directory),
            cast("DiskSpaceMonitor", self.space),
            cast("SnapshotManager", snapshots),
            cast("StateMachine", machine),
            lambda: self.now,
        )

    def is_within(self, size_bytes: int) -> bool:
        self.log.append("measure")
        return self.live_bytes <= size_bytes

    def reopen(self) -> bool:
        self.log.append("reopen")
        self.has_stopped_compacting = False
        return True

    def compact(self) -> bool:
        """Use one second and the space for one slice."""
        assert not self.compactor.is_due(9), "compactions must not overlap"
        self.now += 1
        self.slices_that_fit -= 1
        self.log.append("compact")
        return not self.has_stopped_compacting


def test_compaction_is_due_only_after_new_entries_and_a_pause() -> None:
    disk = FakeDisk()
    assert disk.compactor.is_due(5)
    disk.compactor.free_space(5)
    # No further write may follow the last deletions, so they must be flushed first.
    assert disk.log == ["flush", "compact", "compact"]
    assert not disk.compactor.is_due(6)
    disk.now += PAUSE_SECONDS
    assert not disk.compactor.is_due(5)
    assert disk.compactor.is_due(6)
    disk.space.needs_compaction = False
    assert not disk.compactor.is_due(6)


def test_compaction_frees_the_dead_values_that_writes_wait_for() -> None:
    disk = FakeDisk()
    disk.removed_bytes += 40
    assert disk.compactor.dead_blob_bytes() == 7 + 20
    assert disk.compactor.is_due(5)
    disk.compactor.free_space(5)
    assert disk.compactor.dead_blob_bytes() == 7


def test_compaction_stops_without_space_and_resumes_with_it() -> None:
    """A compaction that ran out of space would stop the node, again after every restart."""
    disk = FakeDisk()
    disk.slices_that_fit = 1
    disk.compactor.free_space(5)
    assert disk.log.count("compact") == 1
    disk.now += MAX_REST_SECONDS
    assert not disk.compactor.is_due(5)
    disk.slices_that_fit = 9
    assert disk.compactor.is_due(5)


def test_without_space_for_a_slice_everything_is_compacted_once_the_live_data_fits() -> None:
    disk = FakeDisk()
    disk.slices_that_fit, disk.spare_bytes = 0, 50
    assert disk.compactor.is_due(5)
    disk.compactor.free_space(5)
    assert disk.log == ["flush", "measure"]
    disk.now += PAUSE_SECONDS
    assert not disk.compactor.is_due(5)
    disk.spare_bytes = 101
    assert disk.compactor.is_due(5)
    disk.spare_bytes, disk.live_bytes = 50, 10
    assert disk.compactor.is_due(6)
    disk.compactor.free_space(6)
    assert disk.log == ["flush", "measure"] * 2 + ["compact"]
    disk.now += PAUSE_SECONDS
    assert not disk.compactor.is_due(6)


def test_state_is_reopened_after_a_compaction_ran_out_of_space() -> None:
    """That happens only once the live data fits, or the next compaction would fail too."""
    disk = FakeDisk()
    disk.has_stopped_compacting, disk.spare_bytes = True, 50
    disk.compactor.free_space(5)
    assert disk.log == ["flush", "compact", "compact", "measure"]
    disk.now += PAUSE_SECONDS
    assert not disk.compactor.is_due(5)
    disk.live_bytes = 10
    assert disk.compactor.is_due(6)
    disk.compactor.free_space(6)
    assert disk.log[-3:] == ["measure", "reopen", "compact"]
    disk.now += PAUSE_SECONDS
    assert not disk.compactor.is_due(6)


def test_state_that_is_replaced_meanwhile_is_not_compacted() -> None:
    disk = FakeDisk()
    another = SimpleNamespace(has_stopped_compacting=lambda: False)
    disk.directory.state.flush = lambda: setattr(disk.directory, "state", another)
    disk.compactor.free_space(5)
    assert disk.log == ["flush"]


def test_history_range_is_compacted_after_enough_history_was_removed() -> None:
    disk = FakeDisk()
    assert not disk.compactor.is_history_due()
    disk.removed_bytes += HISTORY_THRESHOLD_BYTES
    assert not disk.compactor.is_history_due()
    disk.now += PAUSE_SECONDS
    assert disk.compactor.is_history_due()
    disk.compactor.compact_history_range()
    assert disk.log == ["flush", "compact"]
    disk.now += PAUSE_SECONDS
    assert not disk.compactor.is_history_due()


def test_space_is_freed_again_after_the_keys_of_a_large_lease_are_purged() -> None:
    """A purge deletes records without a log entry, and a full disk may see no further entry."""
    disk = FakeDisk()
    disk.revocations.add(b"lease")
    disk.removed_bytes += HISTORY_THRESHOLD_BYTES
    assert not disk.compactor.is_history_due()
    disk.compactor.free_space(5)
    disk.revocations.clear()
    disk.now += PAUSE_SECONDS
    assert disk.compactor.is_history_due()
    assert disk.compactor.is_due(5)
