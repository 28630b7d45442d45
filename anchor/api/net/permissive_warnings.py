"""Warnings about clients that will be rejected once the cluster leaves permissive mode.

These clients are still served, so an operator would not otherwise notice them.
"""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

_log = logging.getLogger("anchor.api")

AGAIN_SECONDS = 3600.0
MOST_PLACES = 1000


class Unready:
    """Logs clients with one shortcoming, such as "sends no token", once an hour per address."""

    def __init__(self, lack: str, clock: Callable[[], float] = time.monotonic) -> None:
        self._lack = lack
        self._clock = clock
        self._said: dict[str, float] = {}  # by address, least recently warned first

    def note(self, place: str) -> None:
        """Log a warning about this address, unless one was logged in the last hour."""
        now = self._clock()
        if now < self._said.get(place, now):
            return
        self._said.pop(place, None)
        self._said[place] = now + AGAIN_SECONDS
        if len(self._said) > MOST_PLACES:
            del self._said[next(iter(self._said))]
        _log.warning("%s %s yet: it will be rejected once no node is permissive", place, self._lack)
