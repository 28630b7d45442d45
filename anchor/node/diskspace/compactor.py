"""Runs RocksDB compactions of the state to free disk space.

RocksDB frees the space of a deleted value only when it merges the tables that hold the value and
its tombstone. While only deletions are accepted, that may never happen automatically. The state is
therefore compacted periodically, one key range (*slice*) at a time, and each slice needs temporary
space. If not even a slice fits, the whole state is compacted as soon as its live data fits into the
remaining space.
"""

from __future__ import annotations

import time
from functools import partial
from typing import TYPE_CHECKING

from anchor.node.snapshots.snapshots import REST_SECONDS_MAX

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.fsm import StateMachine
    from anchor.node.diskspace.monitor import Space
    from anchor.node.snapshots.snapshots import Snapshots
    from anchor.storage import DataDirectory

PAUSE_SECONDS = 2.0  # minimum interval between compactions
FORGOTTEN_BYTES = 32 << 20
"""The history's key range is compacted after this many bytes were removed from it."""


class Tidying:
    """Compacts the state when that may free space, at a limited rate."""

    def __init__(
        self,
        directory: DataDirectory,
        space: Space,
        snapshots: Snapshots,
        machine: StateMachine,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._directory = directory
        self._space = space
        self._snapshots = snapshots
        self._machine = machine
        self._clock = clock
        self._is_under_way = False
        self._due_at = float("-inf")
        self._done_index = -1
        self._too_much = -1, 0  # applied index and spare bytes when the live data did not fit
        self._past_due_at = float("-inf")
        self._given_back_bytes = machine.forgotten()[0]

    def is_due(self, applied_index: int) -> bool:
        """Return whether a compaction should run because writes are being rejected. Hub-safe."""
        return (
            self._space.refuses
            and not self._is_under_way
            and self._clock() >= self._due_at
            and self._done_index != applied_index
            and (self._may_do_slices() or self._may_do_all(applied_index))
        )

    def _may_do_slices(self) -> bool:
        return self._directory.slice_bytes() > 0 and not self._directory.state.has_given_up()

    def _may_do_all(self, applied_index: int) -> bool:
        """Return whether a full compaction might fit now although the last attempt did not.

        The exact check takes up to a second, so it is repeated only after the state has changed or
        the spare space has doubled.
        """
        index, before_bytes = self._too_much
        spare_bytes = self._directory.spare_for_all_bytes()
        return spare_bytes > 0 and (applied_index != index or spare_bytes > 2 * before_bytes)

    def tidy(self, applied_index: int) -> None:
        """Compact the state to make writes possible again.

        Blocks this greenlet, maybe for minutes.
        """
        self._is_under_way, began = True, self._clock()
        try:
            self._machine.write_out()  # otherwise RocksDB may never see the last deletions
            if self._compact() or self._compact_all(applied_index):
                self._done_index = applied_index
        finally:
            self._is_under_way, ended = False, self._clock()
            # Compact up to half of the time, not a tenth: clients are waiting to write again.
            self._due_at = ended + min(max(PAUSE_SECONDS, ended - began), REST_SECONDS_MAX)

    def is_past_due(self) -> bool:
        """Return whether enough history was removed to compact its range. Checks every 2 s."""
        if self._is_under_way or self._clock() < self._past_due_at:
            return False
        self._past_due_at = self._clock() + PAUSE_SECONDS
        forgotten_bytes, _ = self._machine.forgotten()
        return forgotten_bytes >= self._given_back_bytes + FORGOTTEN_BYTES

    def tidy_past(self) -> None:
        """Compact the key range of the removed history. Blocks this greenlet."""
        self._is_under_way = True
        try:
            self._machine.write_out()
            self._given_back_bytes, (start, end) = self._machine.forgotten()
            state = self._directory.state
            self._snapshots.alone(state.flush)
            if self._directory.state is state and self._directory.slice_bytes():
                self._snapshots.alone(partial(state.compact, start, end))
        finally:
            self._is_under_way = False

    def compact_state(self) -> bool:
        """Compact the whole state in slices; return whether it completed. Blocks this greenlet."""
        if self._is_under_way or not self._may_do_slices():
            return False
        self._is_under_way = True
        try:
            self._machine.write_out()
            return self._compact()
        finally:
            self._is_under_way = False

    def _compact_all(self, applied_index: int) -> bool:
        """Compact the whole state at once if no slice fits but the live data does; True if done."""
        state, spare_bytes = self._directory.state, self._directory.spare_for_all_bytes()
        if not spare_bytes or self._may_do_slices():
            return False
        fits = False

        def look() -> None:
            nonlocal fits
            fits = self._directory.state is state and state.is_within(spare_bytes)

        self._snapshots.alone(look)
        if not fits:
            self._too_much = applied_index, spare_bytes
            return False
        if state.has_given_up() and not self._snapshots.reopen_state():
            return False
        self._snapshots.alone(state.compact)
        return not state.has_given_up()

    def _compact(self) -> bool:
        """Compact slice by slice, releasing the file lock in between; return True if complete."""
        state = self._directory.state
        self._snapshots.alone(state.flush)
        start = None
        while slice_bytes := self._directory.slice_bytes():
            if self._directory.state is not state:
                break
            end = state.end_of_slice(start, slice_bytes)
            self._snapshots.alone(partial(state.compact, start, end))
            if end is None:
                return not state.has_given_up()
            start = end
        return False
