"""Collects the use of the limits that clients share, for the log, ``doctor`` and ``/metrics``."""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING

from anchor.admission.refusals import Refusals
from anchor.conventions.warning_limiter import WarningLimiter

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.admission.refusals import Overload
    from anchor.conventions.client_limits import LimitUse

_log = logging.getLogger("anchor.limits")

WARNING_SECONDS = 60.0  # the least time between warnings about one limit
ROUNDING_SECONDS = 300.0  # for how long ``doctor`` reports a client that rounds revisions


class LimitMonitor:
    """Knows every limit of :mod:`anchor.conventions.client_limits`. Each enforcer registers one."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self.refusals = Refusals()  # by admission control, for lack of time
        self._logged_refusals = 0
        self._rounding_client: str | None = None
        self._rounded_at = 0.0
        self._clock = clock
        self._sources: list[Callable[[], LimitUse]] = []
        self._warnings = WarningLimiter(WARNING_SECONDS)

    def register(self, *sources: Callable[[], LimitUse]) -> None:
        """Add limits. Each source is called about once a second, and must not block."""
        self._sources += sources

    def uses(self) -> list[LimitUse]:
        """Return the current use of each limit."""
        return [source() for source in self._sources]

    def overload(self) -> Overload | None:
        """Return the recent refusals, if there were any."""
        return self.refusals.recent(self._clock())

    def record_rounded_watch(self, client: str, reason: str) -> None:
        """Report a watch that was rejected for a rounded revision. APISIX logs only the status."""
        self._rounding_client, self._rounded_at = client, self._clock()
        if self._may_warn("rounding"):
            _log.warning("rejected a watch of %s: %s", client, reason)

    def rounding_client(self) -> str | None:
        """Return the client whose watch was recently rejected for a rounded revision, if any."""
        is_recent = self._clock() < self._rounded_at + ROUNDING_SECONDS
        return self._rounding_client if is_recent else None

    def poll(self) -> None:
        """Log refusals, and the limits that are nearly reached. Call periodically."""
        for use in self.uses():
            if use.is_nearly_reached and self._may_warn(use.name):
                _log.warning("%s; check whether it leaks them", use)
        if self.refusals.total > self._logged_refusals and self._may_warn("overload"):
            self._logged_refusals = self.refusals.total
            _log.warning("this node has %s", self.overload())

    def _may_warn(self, subject: str) -> bool:
        return self._warnings.allow(self._clock(), subject)
