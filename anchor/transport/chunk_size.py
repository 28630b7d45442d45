"""How much to say at once: no more than leaves soon, however slow the link is.

What is under way when a connection breaks is lost, and whoever waits for it hears nothing else
meanwhile. So each portion is measured, and the next one is as large as would have left in time.
"""

from __future__ import annotations

import time

FIRST_BYTES = 64 << 10  # the system takes that much at once, so little is learnt before the second
LEAST_BYTES = 16 << 10
WORTH_MEASURING_BYTES = LEAST_BYTES // 2


class Portions:
    """How large the next portion of one stream may be.

    Call ``begins`` when one is sent, ``ended`` when it has left. Small ones tell nothing: leave
    them out.
    """

    __slots__ = ("_began", "_most_bytes", "_seconds", "size_bytes", "under_way_bytes")

    def __init__(self, most_bytes: int, seconds: float) -> None:
        """``seconds``: how long one may take to leave."""
        self.size_bytes = min(FIRST_BYTES, most_bytes)
        self._most_bytes = most_bytes
        self._seconds = seconds
        self.under_way_bytes = 0
        self._began = 0.0

    def begins(self, size_bytes: int) -> None:
        """A portion of this size is sent now."""
        self.under_way_bytes = size_bytes
        self._began = time.monotonic()

    def ended(self) -> None:
        """It has left. Sizes grow in steps, since some of it may only have come to the system."""
        took_seconds = max(time.monotonic() - self._began, 1e-6)
        bearable_bytes = int(self.under_way_bytes * self._seconds / took_seconds)
        most_bytes = min(2 * self.size_bytes, self._most_bytes)
        self.size_bytes = max(LEAST_BYTES, min(bearable_bytes, most_bytes))
        self.under_way_bytes = 0
