"""Rejects messages that no correct member would send, before they can change any state."""

from __future__ import annotations

from anchor.raft.configuration import Configuration
from anchor.raft.entry import EntryKind
from anchor.raft.errors import InvalidConfiguration, InvalidMessage
from anchor.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    InstallSnapshot,
    InstallSnapshotResponse,
    Message,
    RequestVote,
)

LIMIT = 1 << 63  # terms and indexes must fit in a signed 64-bit integer
# One bad message must not push the cluster to the maximum term permanently. Any term in the lower
# half of the range is accepted. Above that, a term may jump only as far as elections could take it:
# one per millisecond for 50 days.
MAX_UNRESTRICTED_TERM = LIMIT >> 1
MAX_TERM_JUMP = 1 << 32


def validate_message(message: Message, own_term: int) -> None:
    """Raise InvalidMessage if the message is malformed. ``own_term`` is the recipient's term."""
    if not 0 < message.term < LIMIT:
        raise InvalidMessage(f"{message.sender}: term {message.term} is out of range")
    if (
        message.term - MAX_TERM_JUMP > MAX_UNRESTRICTED_TERM
        and message.term - MAX_TERM_JUMP > own_term
    ):
        raise InvalidMessage(f"{message.sender}: term {message.term} is too far from {own_term}")
    match message:
        case AppendEntries():
            _check_append(message)
        case AppendEntriesResponse():
            _check_response(message)
        case RequestVote():
            _check_candidate(message)
        case InstallSnapshotResponse():
            _check_position(message, message.match_index, 0)
        case InstallSnapshot():
            _check_snapshot(message)


def _check_position(message: Message, index: int, term: int) -> None:
    if not (0 <= index < LIMIT and 0 <= term < LIMIT):
        raise InvalidMessage(f"{message.sender}: invalid log position: index {index}, term {term}")


def _check_candidate(message: RequestVote) -> None:
    _check_position(message, message.last_log_index, message.last_log_term)
    if message.last_log_term > message.term:
        raise InvalidMessage(f"{message.sender}: its log is ahead of its term")


def _check_response(message: AppendEntriesResponse) -> None:
    match_index, rejected_index = message.match_index, message.rejected_index
    conflict_index, conflict_term = message.conflict_index, message.conflict_term
    if not (
        0 <= match_index < LIMIT
        and 0 <= rejected_index < LIMIT
        and 0 <= conflict_index < LIMIT
        and 0 <= conflict_term < LIMIT
    ):
        raise InvalidMessage(f"{message.sender}: the response has an index or term out of range")


def _check_snapshot(message: InstallSnapshot) -> None:
    snapshot = message.snapshot
    _check_position(message, snapshot.last_included_index, snapshot.last_included_term)
    if not snapshot.last_included_index or snapshot.last_included_term > message.term:
        raise InvalidMessage(f"{message.sender}: the snapshot has an invalid index or term")
    if not 0 <= snapshot.configuration_index <= snapshot.last_included_index:
        raise InvalidMessage(f"{message.sender}: the snapshot is older than its configuration")
    try:
        snapshot.configuration.validate()
    except InvalidConfiguration as error:
        raise InvalidMessage(f"{message.sender}: {error}") from None


def _check_append(message: AppendEntries) -> None:
    index, term = message.prev_log_index, message.prev_log_term
    if not 0 <= message.commit_index < LIMIT:
        raise InvalidMessage(f"{message.sender}: invalid commit index {message.commit_index}")
    if not (0 <= index < LIMIT and 0 <= term < LIMIT) or (index == 0) != (term == 0):
        raise InvalidMessage(f"{message.sender}: invalid log position: index {index}, term {term}")
    for entry in message.entries:
        index += 1
        if entry.index != index:
            raise InvalidMessage(f"{message.sender}: expected entry {index}, got {entry.index}")
        if entry.term < term or not entry.term:
            raise InvalidMessage(f"{message.sender}: the term decreases at entry {index}")
        term = entry.term
        if entry.kind is EntryKind.CONFIGURATION:
            _check_configuration(message, entry.payload)
    if term > message.term:
        raise InvalidMessage(f"{message.sender}: entry {index} has a higher term than the message")


def _check_configuration(message: AppendEntries, payload: bytes) -> None:
    try:
        Configuration.decode(payload)
    except ValueError as error:
        raise InvalidMessage(f"{message.sender}: {error}") from None
