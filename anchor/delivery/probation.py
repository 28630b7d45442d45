"""Decides whether a crash is blamed on the last change, and what to return to. It is pure."""

from __future__ import annotations

import math
from typing import Generic, TypeVar

PROBATION_SECONDS = 300.0

Content = TypeVar("Content")


class Probation(Generic[Content]):
    """The time after a change in which a crash counts against it. ``now`` is in seconds.

    Changes may follow each other faster than a bad value causes a crash. So content that was
    replaced during its own probation is good only if it ran for longer than that which crashed.
    """

    def __init__(self) -> None:
        self._earlier: list[tuple[Content, float]] = []  # with its uptime, in descending order
        self._start = self._end = -math.inf

    def begin(self, previous: Content | None, new: Content, now: float) -> None:
        """Note a change. ``previous`` is None if there was no content, or it is known to be bad."""
        uptime = now - self._start
        if not self.is_active(now):
            self._earlier, uptime = [], math.inf
        if previous is not None:
            self._earlier = [each for each in self._earlier if each[1] > uptime]
            self._earlier.append((previous, uptime))
        self._start, self._end = now, now + PROBATION_SECONDS
        if (new, math.inf) in self._earlier:  # The change was taken back.
            self._earlier = []
        self._earlier = [each for each in self._earlier if each[0] != new]

    def remainder(self, now: float) -> tuple[Content, float] | None:
        """Return the content from before the probation and the seconds left, if it is active."""
        return (self._earlier[0][0], self._end - now) if self.is_active(now) else None

    def resume(self, good: Content, seconds: float, now: float) -> None:
        """Continue with the ``remainder`` of another process."""
        self._earlier = [(good, math.inf)]
        self._start, self._end = now, now + min(seconds, PROBATION_SECONDS)

    def is_active(self, now: float) -> bool:
        """Return whether a crash would count against the last change."""
        return bool(self._earlier) and now < self._end

    def extend(self, now: float) -> None:
        """Restart the remaining time, because other hosts are still taking the change."""
        self._end = now + PROBATION_SECONDS

    def fallback(self, now: float) -> Content | None:
        """Return the last good content after a crash, or None if the change is not to blame."""
        if not self.is_active(now):
            return None
        return next(each for each, uptime in reversed(self._earlier) if uptime > now - self._start)
