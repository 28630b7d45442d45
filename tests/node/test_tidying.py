"""Deletions that make room, though nothing else is let through: when, and what it may take."""

from __future__ import annotations

from types import SimpleNamespace
from typing import TYPE_CHECKING, cast

from anchor.node.diskspace.compactor import HISTORY_THRESHOLD_BYTES, PAUSE_SECONDS, StateCompactor
from anchor.node.snapshots.snapshots import MAX_REST_SECONDS
from anchor.storage.rocks import ORDINARY

if TYPE_CHECKING:
    from anchor.fsm import StateMachine
    from anchor.node.diskspace.monitor import DiskSpaceMonitor
    from anchor.node.snapshots.snapshots import SnapshotManager
    from anchor.storage import DataDirectory


class Disk:
    """A disk on which things are as the test says; compacting a slice takes a second."""

    def __init__(self) -> None:
        self.slices_with_room = 9
        self.spare_bytes, self.left_bytes = 0, 100
        self.forgotten_bytes = 5
        self.has_given_up = False
        self.now = 0.0
        self.log: list[str] = []
        self.space = SimpleNamespace(refuses=True)
        self.directory = SimpleNamespace(
            slice_bytes=lambda: self.slices_with_room and ORDINARY.slice_bytes,
            spare_for_all_bytes=lambda: self.spare_bytes,
            state=SimpleNamespace(
                flush=lambda: None,
                end_of_slice=lambda start, _: None if start else b"m",
                is_within=self.is_within,
                has_given_up=lambda: self.has_given_up,
                compact=lambda *_: self.compact(),
            ),
        )
        snapshots = SimpleNamespace(alone=lambda call: call(), reopen_state=self.reopen)
        machine = SimpleNamespace(
            flush=lambda: self.log.append("writes out"),
            forgotten=lambda: (self.forgotten_bytes, (b"h", b"h5")),
        )
        self.tidying = StateCompactor(
            cast("DataDirectory", self.directory),
            cast("DiskSpaceMonitor", self.space),
            cast("SnapshotManager", snapshots),
            cast("StateMachine", machine),
            lambda: self.now,
        )

    def is_within(self, size_bytes: int) -> bool:
        """It reads all that is left."""
        self.log.append("looks")
        return self.left_bytes <= size_bytes

    def reopen(self) -> bool:
        """Have the state be as new."""
        self.log.append("reopens")
        self.has_given_up = False
        return True

    def compact(self) -> None:
        """It takes a second, and room."""
        assert not self.tidying.is_due(9), "it is not begun twice, however long it takes"
        self.now += 1
        self.slices_with_room -= 1
        self.log.append("compacts")


def test_it_is_due_when_something_was_applied_and_not_all_the_time() -> None:
    """Half of the time at most, for somebody waits for room; but after hours not only in hours."""
    disk = Disk()
    assert disk.tidying.is_due(5)
    disk.tidying.free_space(5)
    # The last deletions may be all there will ever be: they have to be in the state by then.
    assert disk.log == ["writes out", "compacts", "compacts"]
    assert not disk.tidying.is_due(6)
    disk.now += PAUSE_SECONDS
    assert not disk.tidying.is_due(5)
    assert disk.tidying.is_due(6)
    disk.space.refuses = False
    assert not disk.tidying.is_due(6)


def test_without_room_for_more_it_goes_on_once_there_is() -> None:
    """A compaction that ran out of room would end the node, and be due again after its start."""
    disk = Disk()
    disk.slices_with_room = 1
    disk.tidying.free_space(5)
    assert disk.log.count("compacts") == 1
    disk.now += MAX_REST_SECONDS
    assert not disk.tidying.is_due(5)
    disk.slices_with_room = 9
    assert disk.tidying.is_due(5)


def test_without_room_for_a_slice_all_is_compacted_once_next_to_nothing_is_left() -> None:
    """Or deletions would make no room where others have taken nearly all. It looks in time."""
    disk = Disk()
    disk.slices_with_room, disk.spare_bytes = 0, 50
    assert disk.tidying.is_due(5)
    disk.tidying.free_space(5)
    assert disk.log == ["writes out", "looks"]
    disk.now += PAUSE_SECONDS
    assert not disk.tidying.is_due(5)
    disk.spare_bytes = 101
    assert disk.tidying.is_due(5)
    disk.spare_bytes, disk.left_bytes = 50, 10
    assert disk.tidying.is_due(6)
    disk.tidying.free_space(6)
    assert disk.log == ["writes out", "looks"] * 2 + ["compacts"]
    disk.now += PAUSE_SECONDS
    assert not disk.tidying.is_due(6)


def test_a_state_in_which_a_compaction_has_run_out_of_room_is_opened_anew() -> None:
    """RocksDB makes no other until then. It would run out of room again while more is left."""
    disk = Disk()
    disk.has_given_up, disk.spare_bytes = True, 50
    disk.tidying.free_space(5)
    assert disk.log == ["writes out", "compacts", "compacts", "looks"]
    disk.now += PAUSE_SECONDS
    assert not disk.tidying.is_due(5)
    disk.left_bytes = 10
    assert disk.tidying.is_due(6)
    disk.tidying.free_space(6)
    assert disk.log[-3:] == ["looks", "reopens", "compacts"]
    disk.now += PAUSE_SECONDS
    assert not disk.tidying.is_due(6)


def test_a_state_that_is_replaced_meanwhile_is_left_alone() -> None:
    """It is about to be closed."""
    disk = Disk()
    another = SimpleNamespace(has_given_up=lambda: False)
    disk.directory.state.flush = lambda: setattr(disk.directory, "state", another)
    disk.tidying.free_space(5)
    assert disk.log == ["writes out"]


def test_the_space_of_the_past_is_given_back_now_and_then() -> None:
    """Also where nobody writes any more, or values are all that is refused."""
    disk = Disk()
    assert not disk.tidying.is_history_due()
    disk.forgotten_bytes += HISTORY_THRESHOLD_BYTES
    assert not disk.tidying.is_history_due()
    disk.now += PAUSE_SECONDS
    assert disk.tidying.is_history_due()
    disk.tidying.compact_history_range()
    assert disk.log == ["writes out", "compacts"]
    disk.now += PAUSE_SECONDS
    assert not disk.tidying.is_history_due()
