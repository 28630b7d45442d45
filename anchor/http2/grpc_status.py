"""gRPC status codes, and the exception for a failed call."""

from __future__ import annotations

from enum import IntEnum

STOPPING = "stopping"  # the status detail of a server that is shutting down; peers compare it
TIMED_OUT = "timed out"  # for a call or a connection attempt
_MAX_DETAIL_LENGTH = 300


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


_CONNECTION_ERRORS = {
    Status.UNAVAILABLE,
    Status.CANCELLED,
    Status.DEADLINE_EXCEEDED,
    Status.UNKNOWN,
}


class CallFailed(Exception):  # noqa: N818 - reads as a condition
    """A call or stream ended with an error."""

    def __init__(self, status: Status, detail: str = "") -> None:
        self.status = status
        self.detail = detail[:_MAX_DETAIL_LENGTH]
        super().__init__(self.detail or status.name.lower())

    @property
    def is_connection_error(self) -> bool:
        """Whether the connection failed, as opposed to the peer rejecting the call."""
        return self.status in _CONNECTION_ERRORS

    @property
    def is_cancelled(self) -> bool:
        """Whether the call was cancelled."""
        return self.status is Status.CANCELLED

    @property
    def is_timeout(self) -> bool:
        """Whether the deadline expired."""
        return self.status is Status.DEADLINE_EXCEEDED

    @property
    def reason(self) -> str:
        """A short description for log lines."""
        return TIMED_OUT if self.is_timeout else str(self)


def channel_closed() -> CallFailed:
    """Return the error for calls on a channel that was closed locally."""
    return CallFailed(Status.CANCELLED, "the channel was closed")
