"""Measures elapsed time without the delays that a busy machine adds to every process."""

from __future__ import annotations

import threading
import time
from types import TracebackType
from typing import Self

STEP_SECONDS = 0.01


class Stopwatch:
    """A context manager that measures time by counting short sleeps.

    A sleep that ends late because the CPU is busy still counts as one step. A time limit that holds
    on an idle machine therefore also holds on a loaded one.
    """

    def __init__(self) -> None:
        self._steps: list[float] = []  # the time at which each step ended
        self._ended = threading.Event()
        self._counting = threading.Thread(target=self._count, daemon=True)

    def __enter__(self) -> Self:
        self._counting.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._ended.set()
        self._counting.join()

    @property
    def seconds(self) -> float:
        """The time counted so far, or until the context ended."""
        return len(self._steps) * STEP_SECONDS

    def seconds_between(self, began: float, ended: float) -> float:
        """Return the time counted between two readings of the monotonic clock."""
        return sum(began < step <= ended for step in self._steps) * STEP_SECONDS

    def _count(self) -> None:
        while not self._ended.wait(STEP_SECONDS):
            self._steps.append(time.monotonic())
