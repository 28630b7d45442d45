"""Warnings about clients that will be rejected once this node leaves permissive mode.

These clients are still served, so an operator would not otherwise notice them.
"""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING

from anchor.conventions.warning_limiter import WarningLimiter

if TYPE_CHECKING:
    from collections.abc import Callable

_log = logging.getLogger("anchor.api")

REPEAT_SECONDS = 3600.0


class PermissiveModeWarner:
    """Logs clients with one shortcoming, such as "sends no token", once an hour per address."""

    def __init__(self, shortcoming: str, clock: Callable[[], float] = time.monotonic) -> None:
        self._shortcoming = shortcoming
        self._clock = clock
        self._warnings = WarningLimiter(REPEAT_SECONDS)

    def warn(self, address: str) -> None:
        """Log a warning about this address, unless one was logged in the last hour."""
        if not self._warnings.allow(self._clock(), address):
            return
        _log.warning(
            "%s %s yet: it will be rejected once this node is strict", address, self._shortcoming
        )
