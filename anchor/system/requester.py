"""Tells long-running work which client it is for, and whether that client still waits for it."""

from __future__ import annotations

from contextvars import ContextVar
from typing import Protocol


class Requester(Protocol):
    """The gRPC call or the HTTP connection that a request came from."""

    @property
    def connection_id(self) -> int:
        """A number that is the same for all requests of one connection."""

    def has_cancelled(self, *, others_wait: bool) -> bool:
        """Return whether the client has given up.

        An uncertain sign counts only if ``leases_are_safe``.
        """


current_requester: ContextVar[Requester | None] = ContextVar("requester", default=None)
