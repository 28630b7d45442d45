"""Virtual time: what is to happen, in the order in which it is due."""

from __future__ import annotations

import heapq
from typing import TYPE_CHECKING, Generic, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable

T = TypeVar("T")


class Scheduler:
    """The one clock of a simulated world. Nothing takes time but what is put here for later.

    What is due at one instant happens in the order in which it was planned, so the same calls
    always lead to the same history.
    """

    def __init__(self) -> None:
        self.now_ms = 0.0
        self._queue: list[tuple[float, int, Callable[..., object], tuple[object, ...]]] = []
        self._sequence = 0

    def after(self, delay_ms: float, action: Callable[..., object], *arguments: object) -> None:
        """Let ``action(*arguments)`` happen so much later."""
        self._sequence += 1
        heapq.heappush(self._queue, (self.now_ms + delay_ms, self._sequence, action, arguments))

    def run_next(self) -> None:
        """Let the next thing happen that is due."""
        self.now_ms, _, action, arguments = heapq.heappop(self._queue)
        action(*arguments)

    def run_until(self, end_ms: float) -> None:
        """Let happen what is due by then."""
        queue = self._queue
        while queue and queue[0][0] <= end_ms:
            self.now_ms, _, action, arguments = heapq.heappop(queue)
            action(*arguments)
        self.now_ms = end_ms


class Overridable(Generic[T]):
    """Something that is otherwise for a while: of several changes, the newest that lasts counts."""

    def __init__(self, default: T) -> None:
        self.current = default  # how it is: looked at with nearly everything that happens
        self._default = default
        self._overrides: list[tuple[object, T]] = []

    @property
    def default(self) -> T:
        """How it is as a rule."""
        return self._default

    @default.setter
    def default(self, value: T) -> None:
        self._default = value
        self._update()

    def _update(self) -> None:
        self.current = self._overrides[-1][1] if self._overrides else self._default

    def override(self, value: T) -> Callable[[], None]:
        """Let it be otherwise until what this gives is called."""
        override = (object(), value)
        self._overrides.append(override)
        self._update()

        def end() -> None:
            if override in self._overrides:
                self._overrides.remove(override)
                self._update()

        return end

    def reset(self) -> None:
        """Let it be as usual."""
        self._overrides.clear()
        self._update()
