"""Adapts the size of messages to the throughput of a link.

A message in flight is lost if the connection breaks, and it delays everything behind it. So the
send time of each chunk is measured, and the next chunk is sized to be sent within a target time.
"""

from __future__ import annotations

import time

INITIAL_CHUNK_BYTES = (
    64 << 10
)  # the kernel accepts this much at once, so the first sample says little
MIN_CHUNK_BYTES = 16 << 10
MIN_SAMPLE_BYTES = MIN_CHUNK_BYTES // 2


class ChunkSizer:
    """The size of the next chunk of one stream.

    Call ``on_send_start`` and ``on_send_end`` around each chunk. Skip chunks below
    ``MIN_SAMPLE_BYTES``, whose timing is meaningless.
    """

    __slots__ = ("_max_bytes", "_started_at", "_target_seconds", "in_flight_bytes", "size_bytes")

    def __init__(self, max_bytes: int, target_seconds: float) -> None:
        """``target_seconds`` is how long sending one chunk should take."""
        self.size_bytes = min(INITIAL_CHUNK_BYTES, max_bytes)
        self._max_bytes = max_bytes
        self._target_seconds = target_seconds
        self.in_flight_bytes = 0
        self._started_at = 0.0

    def on_send_start(self, size_bytes: int) -> None:
        """Record that a chunk of this size is being sent."""
        self.in_flight_bytes = size_bytes
        self._started_at = time.monotonic()

    def on_send_end(self) -> None:
        """Update the size. It at most doubles, because the chunk may only be in a kernel buffer."""
        elapsed_seconds = max(time.monotonic() - self._started_at, 1e-6)
        target_bytes = int(self.in_flight_bytes * self._target_seconds / elapsed_seconds)
        max_bytes = min(2 * self.size_bytes, self._max_bytes)
        self.size_bytes = max(MIN_CHUNK_BYTES, min(target_bytes, max_bytes))
        self.in_flight_bytes = 0
