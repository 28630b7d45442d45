"""Sizes a stream's receive window to what the link delivers in half a second.

Data in flight delays the sender's later frames on the same connection, including the pings of a
peer that uses only one. So the window starts small and doubles with each update for as long as the
observed rate would fill it in less time. On a fast link it reaches its maximum quickly.
"""

from __future__ import annotations

import time

FIRST_BYTES = 64 << 10  # at least the default, which applies before SETTINGS (RFC 9113 §6.9.2)
_FULL_SECONDS = 0.5
_PIECE_BYTES_MAX = 64 << 10  # one WINDOW_UPDATE per message would cost more


class Window:
    """The receive window of one call. Call ``credit`` after consuming ``update_bytes``."""

    __slots__ = ("_credited_at", "_most_bytes", "_size_bytes", "piece_bytes")

    def __init__(self, most_bytes: int) -> None:
        self._most_bytes = most_bytes
        self._size_bytes = FIRST_BYTES
        self._credited_at = 0.0
        self.piece_bytes = FIRST_BYTES // 4

    def credit(self, dealt_with_bytes: int) -> int:
        """Return the WINDOW_UPDATE increment for this many consumed bytes, including any growth."""
        now = time.monotonic()
        took_seconds, self._credited_at = now - self._credited_at, now
        if dealt_with_bytes * _FULL_SECONDS <= self._size_bytes * took_seconds:
            return dealt_with_bytes
        more_bytes = max(0, min(self._size_bytes, self._most_bytes - self._size_bytes))
        self._size_bytes += more_bytes
        self.piece_bytes = min(self._size_bytes // 4, _PIECE_BYTES_MAX)
        return dealt_with_bytes + more_bytes
