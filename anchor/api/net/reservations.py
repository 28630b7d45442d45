"""The memory that one connection holds in the node's budgets for large bodies and responses."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import TYPE_CHECKING

from anchor.api.http.responses import Problem

if TYPE_CHECKING:
    from anchor.api.net.connection_context import ConnectionContext
    from anchor.event_loop.budget import Budget


@dataclass(slots=True, eq=False, repr=False)
class Reservations:
    """The bytes reserved for the current request's body and for its response."""

    _context: ConnectionContext
    body_bytes: int = 0
    response_bytes: int = 0
    last_sent_at: float = math.inf  # when the client last accepted part of that response

    def reserve_body(self, size: int) -> None:
        """Wait for memory for a request body of this size; raises Problem."""
        _reserve(self._context.request_budget, size, self._context.limits.request_timeout)
        self.body_bytes = size

    def release_body(self) -> None:
        """Release the memory reserved for the request body."""
        if self.body_bytes:
            self._context.request_budget.release(self.body_bytes)
            self.body_bytes = 0

    def reserve_response(self, size: int, *, wait: bool = False) -> None:
        """Reserve memory for the large response that is sent next.

        Raises a Problem if the budget is exhausted: at once, or with ``wait`` after a timeout.
        """
        timeout_seconds = self._context.limits.send_timeout if wait else 0.0
        _reserve(self._context.response_budget, size, timeout_seconds)
        self.response_bytes = size

    def release_response(self) -> None:
        """Return what ``reserve_response`` reserved, if anything."""
        size, self.response_bytes, self.last_sent_at = self.response_bytes, 0, math.inf
        if size:
            self._context.response_budget.release(size)


def _reserve(budget: Budget, size: int, timeout_seconds: float) -> None:
    if not budget.reserve(size, timeout_seconds):
        detail = "too many large values are in flight on this node"
        raise Problem(503, "overloaded", detail, retryable=True)
