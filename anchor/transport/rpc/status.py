"""gRPC status codes, and the exception for a failed call."""

from __future__ import annotations

from enum import IntEnum

STOPPING = "stopping"  # the status detail of a server that is shutting down; peers compare it
TOO_LATE = "timed out"  # for a call or a connection attempt
_LONGEST_DETAIL = 300


class Status(IntEnum):
    """All codes of gRPC's ``statuscodes.md``, because other implementations may send any."""

    OK = 0
    CANCELLED = 1
    UNKNOWN = 2
    INVALID_ARGUMENT = 3
    DEADLINE_EXCEEDED = 4
    NOT_FOUND = 5
    ALREADY_EXISTS = 6
    PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    ABORTED = 10
    OUT_OF_RANGE = 11
    UNIMPLEMENTED = 12
    INTERNAL = 13
    UNAVAILABLE = 14
    DATA_LOSS = 15
    UNAUTHENTICATED = 16


_BREAKDOWNS = {Status.UNAVAILABLE, Status.CANCELLED, Status.DEADLINE_EXCEEDED, Status.UNKNOWN}


class CallFailed(Exception):  # noqa: N818 - reads as a condition
    """A call or stream ended with an error."""

    def __init__(self, status: Status, detail: str = "") -> None:
        self.status = status
        self.detail = detail[:_LONGEST_DETAIL]
        super().__init__(self.detail or status.name.lower())

    @property
    def is_breakdown(self) -> bool:
        """Whether the connection failed, as opposed to the peer rejecting the call."""
        return self.status in _BREAKDOWNS

    @property
    def is_cancelled(self) -> bool:
        """Whether the call was cancelled."""
        return self.status is Status.CANCELLED

    @property
    def is_timeout(self) -> bool:
        """Whether the deadline expired."""
        return self.status is Status.DEADLINE_EXCEEDED

    @property
    def why(self) -> str:
        """A short description for log lines."""
        return TOO_LATE if self.is_timeout else str(self)


def closed() -> CallFailed:
    """Return the error for calls on a channel that was closed locally."""
    return CallFailed(Status.CANCELLED, "the channel was closed")
