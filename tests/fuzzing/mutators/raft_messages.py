"""Generates well-typed Raft messages in which any field may be wrong.

Nearly correct messages reach the most code. Each message therefore starts as what a correct member
would send now, as a response or as a leader. Some fields are then set to values near those that
matter to the recipient (its term, log indexes and epochs), or to boundary values.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import fields, replace
from typing import Any

from anchor.raft import (
    AppendEntries,
    AppendEntriesResponse,
    Configuration,
    Entry,
    EntryKind,
    InstallSnapshot,
    InstallSnapshotResponse,
    LogError,
    Message,
    RequestVote,
    RequestVoteResponse,
    SnapshotMetadata,
)
from tests.fuzzing.mutators.choices import Choices
from tests.fuzzing.mutators.protobuf_fields import BOUNDARY_VALUES
from tests.support.raft.harness import configuration
from tests.support.raft.messages import append_entries, request_vote, timeout_now
from tests.support.raft.server import Server

NAMES = ["n1", "n2", "n3", "stranger", ""]
CONFIGURATIONS = [
    configuration(["n1", "n2", "n3"]),
    configuration(["n1"]),
    configuration(["n2", "n3"]),
    configuration(["n2", "n3"], learners=["n1"]),
    configuration(["n1", "n2"], outgoing=["n3", "stranger"]),
    Configuration(),
]
PAYLOADS = [b"", b"x", b"{}", b"[" * 5000, bytes(50_000), *(c.encode() for c in CONFIGURATIONS)]
WRONG_FIELD_COUNTS = [0, 0, 0, 1, 1, 1, 2, 3]  # how many fields are wrong


class FaultyPeer:
    """Generates messages for ``recipient``. ``sent`` has that member's recent messages."""

    def __init__(self, choices: Choices, recipient: Server, sent: Sequence[Message]) -> None:
        self._choices = choices
        self._recipient = recipient
        self._sent = sent

    def next_message(self) -> Message:
        """Return a message with zero or more wrong fields."""
        message = self._response() if self._choices.below(2) else self._as_leader()
        for _ in range(self._choices.one_of(WRONG_FIELD_COUNTS)):
            message = self._mutate(message)
        return message

    # Correct messages ----------------------------------------------------------------------

    def _response(self) -> Message:
        """Return a response to one of the recipient's recent messages."""
        if not self._sent:
            return self._as_leader()
        request = self._choices.one_of(self._sent[-8:])
        head = (request.term, request.recipient, request.sender)
        if isinstance(request, RequestVote):
            return RequestVoteResponse(*head, vote_granted=True, pre_vote=request.pre_vote)
        if isinstance(request, InstallSnapshot):
            index = request.snapshot.last_included_index
            return InstallSnapshotResponse(
                *head, success=True, match_index=index, epoch=request.epoch
            )
        if isinstance(request, AppendEntries):
            match = request.prev_log_index + len(request.entries)
            return AppendEntriesResponse(
                *head, True, match, 0, 0, 0, request.read_round, request.epoch
            )  # fmt: skip
        return self._as_leader()

    def _as_leader(self) -> Message:
        """Return a message from a leader or a candidate."""
        raft = self._recipient.raft
        term = raft.term + self._choices.below(2) or 1
        last = (raft.log.last_index, raft.log.last_term)
        kind = self._choices.below(8)
        if kind == 0:
            return request_vote(term, last, pre_vote=self._choices.below(2) == 1)
        if kind == 1:
            return timeout_now(term)
        if kind == 2:
            members = self._choices.one_of(CONFIGURATIONS[:-1])
            metadata = SnapshotMetadata(last[0] + self._choices.below(9), term, members, last[0])
            return InstallSnapshot(term, "n2", "n1", metadata, epoch=1)
        previous = last
        with suppress(LogError):  # compacted
            index = max(0, last[0] - self._choices.below(5))
            previous = (index, raft.log.term(index))
        terms = [term] * self._choices.one_of([0, 1, 1, 2, 5])
        return append_entries(term, previous, terms, commit=previous[0] + self._choices.below(3))

    # Mutations -----------------------------------------------------------------------------

    def _mutate[T](self, original: T) -> T:
        """Change one field, at any depth."""
        field = self._choices.one_of(fields(original))  # type: ignore[arg-type]  # all are dataclasses
        value = self._wrong_value(getattr(original, field.name))
        return replace(original, **{field.name: value})  # type: ignore[type-var]

    def _wrong_value(self, value: Any) -> Any:
        choices = self._choices
        match value:
            case bool():
                value = not value
            case EntryKind():
                value = choices.one_of(list(EntryKind))
            case int():
                value = self._number(value)
            case str():
                value = choices.one_of(NAMES)
            case bytes():
                value = choices.one_of(PAYLOADS)
            case tuple():
                value = self._entries(value)
            case Configuration():
                value = choices.one_of(CONFIGURATIONS)
            case _:
                value = self._mutate(value)
        return value

    def _entries(self, entries: tuple[Entry, ...]) -> tuple[Entry, ...]:
        if not entries:
            return (Entry(self._number(1), self._number(1), EntryKind.CONFIGURATION, b""),)
        index = self._choices.below(len(entries))
        variant = self._choices.below(8)
        if variant == 0:
            return entries[:index] + entries[index + 1 :]
        if variant == 1:
            return (*entries[:index], entries[index], *entries[index:])
        return (*entries[:index], self._mutate(entries[index]), *entries[index + 1 :])

    def _number(self, value: int) -> int:
        raft = self._recipient.raft
        near = [value, raft.term, raft.log.last_index, raft.commit_index, raft.last_applied]
        known = [progress.epoch for progress in raft.progress.values()]
        if self._choices.below(4):
            return self._choices.one_of(near + known) + self._choices.one_of([0, 1, -1, 2, -2, 7])
        return self._choices.one_of([-1, *BOUNDARY_VALUES])
