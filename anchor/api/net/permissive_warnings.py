"""Who has to change something before a cluster can do without its permissive phase.

As long as it lasts they are served, and nobody would notice them: so the log names each place that
they come from, now and then.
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
    """Says it of all who lack the same thing."""

    def __init__(self, lack: str, clock: Callable[[], float] = time.monotonic) -> None:
        self._lack = lack
        self._clock = clock
        self._said: dict[str, float] = {}  # when, by place; the oldest first

    def note(self, place: str) -> None:
        """Note that somebody came from there."""
        now = self._clock()
        if now < self._said.get(place, now):
            return
        self._said.pop(place, None)
        self._said[place] = now + AGAIN_SECONDS
        if len(self._said) > MOST_PLACES:
            del self._said[next(iter(self._said))]
        _log.warning("%s %s yet: refused once no node is permissive", place, self._lack)
