"""Adds to the pure state machine what a running node needs: timing and the handling of errors.

The node survives an error in a read cache, which later reads rebuild. Any other error of ``apply``
reaches the caller.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from anchor.event_loop.internal_errors import report
from anchor.fsm import StateMachine
from anchor.node.recorders.timing import CommitTimer, Histogram

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.fsm import AppliedEntry, BatchOutcome, StateStore
    from anchor.fsm.apply.history import StagedHistory
    from anchor.node.recorders.waits import WaitRecorder


class NodeMachine(StateMachine):
    """A state machine that measures how long applying takes, and reports its failures."""

    def __init__(self, store: StateStore, entries_per_write: int = 1) -> None:
        self.commits = CommitTimer()
        self.durations = Histogram()
        self._waits: WaitRecorder | None = None
        self._on_failure: Callable[[Exception, int], None] | None = None
        self._preparing_seconds = 0.0
        super().__init__(store, entries_per_write)

    def record_waits_in(self, waits: WaitRecorder) -> None:
        """Report each period of applying to this recorder."""
        self._waits = waits

    def on_next_failure(self, handler: Callable[[Exception, int], None]) -> None:
        """Pass the next error of ``apply`` and its last index to ``handler``, which may raise."""
        self._on_failure = handler

    def prepare(self, entries: Sequence[AppliedEntry]) -> None:
        started_at = time.monotonic()
        super().prepare(entries)
        self._preparing_seconds += self._seconds_since(started_at)

    def apply(self, entries: Sequence[AppliedEntry]) -> list[BatchOutcome | None]:
        if not entries:
            return []
        self.commits.committed(entries[-1].index)
        started_at = time.monotonic()
        try:
            outcomes = super().apply(entries)
        except Exception as error:
            on_failure, self._on_failure = self._on_failure, None  # It may call ``apply`` again.
            if on_failure is not None:
                on_failure(error, entries[-1].index)
            raise
        self.durations.add(self._preparing_seconds + self._seconds_since(started_at))
        self._preparing_seconds = 0.0
        return outcomes

    def _notify_listeners(self, history: StagedHistory) -> None:
        try:
            super()._notify_listeners(history)
        except Exception as error:  # noqa: BLE001 - they serve only reads, which rebuild them
            self.listeners.clear()
            report("updating a read cache", error)

    def _seconds_since(self, started_at: float) -> float:
        now = time.monotonic()
        if self._waits is not None:
            self._waits.applied(started_at, now)
        return now - started_at
