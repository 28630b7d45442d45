"""Collects the use of the limits that clients share, for the log, ``doctor`` and ``/metrics``."""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.client_limits import LimitUse

_log = logging.getLogger("anchor.limits")

WARNING_SECONDS = 60.0  # the least time between warnings about one limit


class LimitMonitor:
    """Knows every limit of :mod:`anchor.client_limits`. The code that enforces one registers it."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._sources: list[Callable[[], LimitUse]] = []
        self._next_warning_at: dict[str, float] = {}

    def register(self, *sources: Callable[[], LimitUse]) -> None:
        """Add limits. Each source is called about once a second, and must not block."""
        self._sources += sources

    def uses(self) -> list[LimitUse]:
        """Return the current use of each limit."""
        return [source() for source in self._sources]

    def poll(self) -> None:
        """Log the limits that are nearly reached. Call periodically."""
        now = self._clock()
        for use in self.uses():
            if use.is_nearly_reached and now >= self._next_warning_at.get(use.name, now):
                self._next_warning_at[use.name] = now + WARNING_SECONDS
                _log.warning("%s; check whether it leaks them", use)
