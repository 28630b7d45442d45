"""Virtual time: an event scheduler, and values that faults override temporarily."""

from __future__ import annotations

import heapq
from collections.abc import Callable


class Scheduler:
    """The only clock of a simulation. Time passes only between scheduled events.

    Events that are due at the same instant run in the order in which they were scheduled, so the
    same calls always produce the same history.
    """

    def __init__(self) -> None:
        self.now_ms = 0.0
        self._queue: list[tuple[float, int, Callable[..., object], tuple[object, ...]]] = []
        self._sequence = 0

    def after(self, delay_ms: float, action: Callable[..., object], *arguments: object) -> None:
        """Schedule ``action(*arguments)`` to run after ``delay_ms``."""
        self._sequence += 1
        heapq.heappush(self._queue, (self.now_ms + delay_ms, self._sequence, action, arguments))

    def run_next(self) -> None:
        """Run the next event."""
        self.now_ms, _, action, arguments = heapq.heappop(self._queue)
        action(*arguments)

    def run_until(self, end_ms: float) -> None:
        """Run all events that are due by ``end_ms``."""
        queue = self._queue
        while queue and queue[0][0] <= end_ms:
            self.now_ms, _, action, arguments = heapq.heappop(queue)
            action(*arguments)
        self.now_ms = end_ms


class Overridable[T]:
    """A value with temporary overrides. The newest active override wins."""

    def __init__(self, default: T) -> None:
        self.current = default  # a plain attribute, because nearly every event reads it
        self._default = default
        self._overrides: list[tuple[object, T]] = []

    @property
    def default(self) -> T:
        """The value when no override is active."""
        return self._default

    @default.setter
    def default(self, value: T) -> None:
        self._default = value
        self._update()

    def _update(self) -> None:
        self.current = self._overrides[-1][1] if self._overrides else self._default

    def override(self, value: T) -> Callable[[], None]:
        """Override the value and return a function that ends the override."""
        override = (object(), value)
        self._overrides.append(override)
        self._update()

        def end() -> None:
            if override in self._overrides:
                self._overrides.remove(override)
                self._update()

        return end

    def reset(self) -> None:
        """End all overrides."""
        self._overrides.clear()
        self._update()
