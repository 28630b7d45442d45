"""What one node has seen of the use of a stored token.

It is kept in memory only, because a write to the access records would invalidate all cached
callers.
"""

from __future__ import annotations

from collections import Counter
from time import time


class TokenUsage:
    """A token's last use, and its open streams by client address. All its callers share one."""

    __slots__ = ("address", "streams", "used_at")

    def __init__(self) -> None:
        self.used_at = 0.0  # in seconds since 1970; 0 before the first use
        self.address = ""
        self.streams: Counter[str] = Counter()

    def record(self, address: str) -> None:
        """Record a use at this moment. Every request with the token calls this."""
        self.used_at = time()
        self.address = address

    def release(self, address: str) -> None:
        """Record the end of a stream. That is a use, since its client may be about to reconnect."""
        self.record(address)
        self.streams[address] -= 1
        if not self.streams[address]:
            del self.streams[address]
