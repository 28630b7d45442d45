"""Exceptions raised by the Raft core."""
# ruff: noqa: N818 - the exceptions are named after the condition

from __future__ import annotations


class RaftError(Exception):
    """Base class of all Raft errors."""


class InvalidMessage(RaftError):
    """``step`` received a message that no correct member sends. The state is unchanged."""


class RejectedError(RaftError):
    """A request was rejected. The state is unchanged."""


class NotLeader(RejectedError):
    """This member is not the leader. ``leader_id`` is the last known leader, if any."""

    def __init__(self, leader_id: str | None = None) -> None:
        super().__init__(f"not the leader; the leader is {leader_id or 'unknown'}")
        self.leader_id = leader_id


class TransferInProgress(RejectedError):
    """A leadership transfer is in progress. Retry with the new leader."""


class Overloaded(RejectedError):
    """The size of the uncommitted entries has reached its limit."""


class NoSpace(RejectedError):
    """This member (if ``is_local``) or too many members lack the disk space for the entry."""

    def __init__(self, message: str, *, is_local: bool = False) -> None:
        super().__init__(message)
        self.is_local = is_local


class ChangeInProgress(RejectedError):
    """The previous membership change is not complete (thesis §4.1)."""


class NotReady(RejectedError):
    """The request is premature, for example before a new leader has committed in its term."""


class InvalidConfiguration(RejectedError):
    """The configuration is inconsistent or has no voters."""


class UnknownMember(RejectedError):
    """The member does not exist or is not eligible for this operation."""


class LogError(RaftError):
    """The log does not contain the requested entry."""


class Compacted(LogError):
    """The entry was discarded by log compaction."""


class Unavailable(LogError):
    """The index is beyond the end of the log."""
