"""Compactions that free the space of deleted data while writes are rejected."""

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
    """A disk that the test controls. Compacting a slice takes a second."""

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
            flush=lambda: self.log.append("flush"),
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
        self.log.append("measure")
        return self.left_bytes <= size_bytes

    def reopen(self) -> bool:
        self.log.append("reopen")
        self.has_given_up = False
        return True

    def compact(self) -> None:
        """Use one second and the space for one slice."""
        assert not self.tidying.is_due(9), "compactions must not overlap"
        self.now += 1
        self.slices_with_room -= 1
        self.log.append("compact")


def test_it_is_due_when_something_was_applied_and_not_all_the_time() -> None:
    disk = Disk()
    assert disk.tidying.is_due(5)
    disk.tidying.free_space(5)
    # No further write may follow the last deletions, so they must be flushed first.
    assert disk.log == ["flush", "compact", "compact"]
    assert not disk.tidying.is_due(6)
    disk.now += PAUSE_SECONDS
    assert not disk.tidying.is_due(5)
    assert disk.tidying.is_due(6)
    disk.space.refuses = False
    assert not disk.tidying.is_due(6)


def test_without_room_for_more_it_goes_on_once_there_is() -> None:
    """A compaction that ran out of space would stop the node, again after every restart."""
    disk = Disk()
    disk.slices_with_room = 1
    disk.tidying.free_space(5)
    assert disk.log.count("compact") == 1
    disk.now += MAX_REST_SECONDS
    assert not disk.tidying.is_due(5)
    disk.slices_with_room = 9
    assert disk.tidying.is_due(5)


def test_without_room_for_a_slice_all_is_compacted_once_next_to_nothing_is_left() -> None:
    disk = Disk()
    disk.slices_with_room, disk.spare_bytes = 0, 50
    assert disk.tidying.is_due(5)
    disk.tidying.free_space(5)
    assert disk.log == ["flush", "measure"]
    disk.now += PAUSE_SECONDS
    assert not disk.tidying.is_due(5)
    disk.spare_bytes = 101
    assert disk.tidying.is_due(5)
    disk.spare_bytes, disk.left_bytes = 50, 10
    assert disk.tidying.is_due(6)
    disk.tidying.free_space(6)
    assert disk.log == ["flush", "measure"] * 2 + ["compact"]
    disk.now += PAUSE_SECONDS
    assert not disk.tidying.is_due(6)


def test_a_state_in_which_a_compaction_has_run_out_of_room_is_opened_anew() -> None:
    """That happens only once the live data fits, or the next compaction would fail too."""
    disk = Disk()
    disk.has_given_up, disk.spare_bytes = True, 50
    disk.tidying.free_space(5)
    assert disk.log == ["flush", "compact", "compact", "measure"]
    disk.now += PAUSE_SECONDS
    assert not disk.tidying.is_due(5)
    disk.left_bytes = 10
    assert disk.tidying.is_due(6)
    disk.tidying.free_space(6)
    assert disk.log[-3:] == ["measure", "reopen", "compact"]
    disk.now += PAUSE_SECONDS
    assert not disk.tidying.is_due(6)


def test_a_state_that_is_replaced_meanwhile_is_left_alone() -> None:
    disk = Disk()
    another = SimpleNamespace(has_given_up=lambda: False)
    disk.directory.state.flush = lambda: setattr(disk.directory, "state", another)
    disk.tidying.free_space(5)
    assert disk.log == ["flush"]


def test_the_space_of_the_past_is_given_back_now_and_then() -> None:
    disk = Disk()
    assert not disk.tidying.is_history_due()
    disk.forgotten_bytes += HISTORY_THRESHOLD_BYTES
    assert not disk.tidying.is_history_due()
    disk.now += PAUSE_SECONDS
    assert disk.tidying.is_history_due()
    disk.tidying.compact_history_range()
    assert disk.log == ["flush", "compact"]
    disk.now += PAUSE_SECONDS
    assert not disk.tidying.is_history_due()
