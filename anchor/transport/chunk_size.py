"""Adapts the size of messages to the throughput of a link.

A message in flight is lost if the connection breaks, and it delays everything behind it. So the
send time of each chunk is measured, and the next chunk is sized to be sent within a target time.
"""

from __future__ import annotations

import time

FIRST_BYTES = 64 << 10  # the kernel accepts this much at once, so the first sample says little
LEAST_BYTES = 16 << 10
WORTH_MEASURING_BYTES = LEAST_BYTES // 2


class Portions:
    """The size of the next chunk of one stream.

    Call ``on_send_start`` and ``on_send_end`` around each chunk. Skip chunks below
    ``MIN_SAMPLE_BYTES``, whose timing is meaningless.
    """

    __slots__ = ("_began", "_most_bytes", "_seconds", "size_bytes", "under_way_bytes")

    def __init__(self, most_bytes: int, seconds: float) -> None:
        """``target_seconds`` is how long sending one chunk should take."""
        self.size_bytes = min(FIRST_BYTES, most_bytes)
        self._most_bytes = most_bytes
        self._seconds = seconds
        self.under_way_bytes = 0
        self._began = 0.0

    def begins(self, size_bytes: int) -> None:
        """Record that a chunk of this size is being sent."""
        self.under_way_bytes = size_bytes
        self._began = time.monotonic()

    def ended(self) -> None:
        """Update the size. It at most doubles, because the chunk may only be in a kernel buffer."""
        took_seconds = max(time.monotonic() - self._began, 1e-6)
        bearable_bytes = int(self.under_way_bytes * self._seconds / took_seconds)
        most_bytes = min(2 * self.size_bytes, self._most_bytes)
        self.size_bytes = max(LEAST_BYTES, min(bearable_bytes, most_bytes))
        self.under_way_bytes = 0
