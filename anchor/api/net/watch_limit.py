"""How many may follow changes, in whatever way: some places are for who reads and writes."""

from __future__ import annotations

from anchor.api.http.responses import Problem


class Places:
    """A number of places. Use ``with`` to take one; it raises a Problem if all are taken."""

    def __init__(self, most: int) -> None:
        self.limit = most
        self.taken = 0

    def check(self) -> None:
        """Raise a Problem if all are taken."""
        if self.taken >= self.limit:
            detail = f"{self.limit} follow changes here already"
            raise Problem(503, "overloaded", detail, retryable=True)

    def __enter__(self) -> None:
        self.check()
        self.taken += 1

    def __exit__(self, *_: object) -> None:
        self.taken -= 1
