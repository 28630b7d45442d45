"""Short labels for Raft messages in diagrams."""

from __future__ import annotations

from collections.abc import Sequence

from anchor.raft import (
    AppendEntries,
    AppendEntriesResponse,
    Entry,
    EntryKind,
    FreeSpace,
    InstallSnapshot,
    InstallSnapshotResponse,
    Message,
    RequestVote,
    RequestVoteResponse,
)

MAX_LINE_LENGTH = 80


def label_for(message: Message) -> str:
    """Return a message's label: ``append 17-19``."""
    match message:
        case AppendEntries(entries=entries):
            label = f"append {_index_range(entries)}" if entries else "heartbeat"
        case AppendEntriesResponse(success=True, free_space=space):
            label = f"has {message.match_index}"
            if space < FreeSpace.PLENTY:
                label += f", free space: {space.name.lower()}"
        case AppendEntriesResponse():
            label = f"rejects {message.rejected_index}"
        case RequestVote():
            label = f"{_vote_kind(pre_vote=message.pre_vote)} {message.term}?"
        case RequestVoteResponse(vote_granted=granted):
            label = f"{_vote_kind(pre_vote=message.pre_vote)}: {'yes' if granted else 'no'}"
        case InstallSnapshot(snapshot=snapshot):
            label = f"snapshot of {snapshot.last_included_index}"
        case InstallSnapshotResponse(success=success):
            label = f"has {message.match_index}" if success else "rejects the snapshot"
        case _:
            label = "timeout now"
    return label


def _vote_kind(*, pre_vote: bool) -> str:
    return "pre-vote" if pre_vote else "vote"


def _index_range(entries: Sequence[Entry]) -> str:
    first, last = entries[0].index, entries[-1].index
    indexes = str(first) if first == last else f"{first}-{last}"
    if any(entry.kind is EntryKind.CONFIGURATION for entry in entries):
        indexes += " (members)"
    return indexes


def is_informative(message: Message, match_indexes: dict[tuple[int, str], int]) -> bool:
    """Return whether a message is more than a heartbeat or a heartbeat response.

    ``match_indexes`` tracks the highest match index by term and member, and is updated.
    """
    if isinstance(message, AppendEntries):
        return bool(message.entries)
    if isinstance(message, AppendEntriesResponse) and message.success:
        before = match_indexes.get((message.term, message.sender), -1)
        match_indexes[message.term, message.sender] = max(before, message.match_index)
        return message.match_index > before
    return True


def shorten(line: str) -> str:
    """Shorten a long line by cutting out its middle."""
    return (
        line
        if len(line) <= MAX_LINE_LENGTH
        else f"{line[: MAX_LINE_LENGTH // 2]} … {line[-MAX_LINE_LENGTH // 4 :]}"
    )
