"""Compacts the state while writes are refused for want of space.

RocksDB gives the space of a deletion back when it merges the tables that hold the value and the
deletion, in its own time. Where nothing but deletions is let through, that time may never come, so
the state is compacted now and then: a slice at a time, for which there has to be room. Where there
is not even so much, all of it is, once so little is left that it fits beside what it was.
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

PAUSE_SECONDS = 2.0  # the least between two times
FORGOTTEN_BYTES = 32 << 20
"""So much of the past may be forgotten before its space is given back."""


class Tidying:
    """Compacts the state when that may free space, and not too often."""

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
        self._too_much = -1, 0  # was left as of an entry, for so much room
        self._past_due_at = float("-inf")
        self._given_back_bytes = machine.forgotten()[0]

    def is_due(self, applied_index: int) -> bool:
        """Whether to compact now. Hub-safe."""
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
        """Whether less may be left of the state, or more room beside it, than when it was too much.

        To find out takes up to a second, so it is not done for nothing again and again.
        """
        index, before_bytes = self._too_much
        spare_bytes = self._directory.spare_for_all_bytes()
        return spare_bytes > 0 and (applied_index != index or spare_bytes > 2 * before_bytes)

    def tidy(self, applied_index: int) -> None:
        """Compact the state. Blocks this greenlet, maybe for minutes."""
        self._is_under_way, began = True, self._clock()
        try:
            self._machine.write_out()  # or nobody may ever find out about the last deletions
            if self._compact() or self._compact_all(applied_index):
                self._done_index = applied_index
        finally:
            self._is_under_way, ended = False, self._clock()
            # Half of the time, and not a tenth: whoever has deleted something waits to write again.
            self._due_at = ended + min(max(PAUSE_SECONDS, ended - began), REST_SECONDS_MAX)

    def is_past_due(self) -> bool:
        """Whether to give back what the past took. Some µs, every two seconds."""
        if self._is_under_way or self._clock() < self._past_due_at:
            return False
        self._past_due_at = self._clock() + PAUSE_SECONDS
        forgotten_bytes, _ = self._machine.forgotten()
        return forgotten_bytes >= self._given_back_bytes + FORGOTTEN_BYTES

    def tidy_past(self) -> None:
        """Compact what holds nothing but what was forgotten. Blocks this greenlet."""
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
        """Compact all in one go if next to nothing is left: no slice has room; True if done."""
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
        """Compact a slice at a time, and let others have the files between them; True if all."""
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
