"""Limits concurrent watches across all APIs, leaving connections for reads and writes."""

from __future__ import annotations

from anchor.api.http.responses import Problem
from anchor.system.plurals import counted


class WatchLimit:
    """Counts watches. ``with`` takes a slot, and raises Problem if none is free."""

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self.taken = 0
        self.http2_requests = 0  # other than gRPC; each takes two more connections

    def check(self) -> None:
        """Raise Problem if no slot is free."""
        if self.taken + 2 * self.http2_requests >= self.limit:
            detail = f"this node already serves {counted(self.taken, 'watch', 'watches')}"
            raise Problem(503, "overloaded", detail, retryable=True)

    def __enter__(self) -> None:
        self.check()
        self.taken += 1

    def __exit__(self, *_: object) -> None:
        self.taken -= 1
