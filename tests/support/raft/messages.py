"""Builders for messages, to test one member without running its peers."""

from __future__ import annotations

from collections.abc import Sequence

from anchor.raft import (
    AppendEntries,
    AppendEntriesResponse,
    Entry,
    EntryKind,
    Message,
    RequestVote,
    RequestVoteResponse,
    TimeoutNow,
)
from tests.support.raft.harness import Cluster
from tests.support.raft.server import Server


def entries_from(index: int, terms: Sequence[int]) -> tuple[Entry, ...]:
    """Make entries from ``index`` on, with the payloads ``log_of`` gives them."""
    return tuple(
        Entry(i, term, EntryKind.COMMAND, b"%d@%d" % (i, term))
        for i, term in enumerate(terms, start=index)
    )


def append_entries(
    term: int,
    previous: tuple[int, int],
    terms: Sequence[int] = (),
    *,
    commit: int = 0,
    sender: str = "n2",
    recipient: str = "n1",
    epoch: int = 1,
    read_round: int = 0,
) -> AppendEntries:
    """Make an AppendEntries whose entries, of ``terms``, follow ``previous`` (index, term)."""
    return AppendEntries(
        term=term,
        sender=sender,
        recipient=recipient,
        prev_log_index=previous[0],
        prev_log_term=previous[1],
        entries=entries_from(previous[0] + 1, terms),
        commit_index=commit,
        read_round=read_round,
        epoch=epoch,
    )


def request_vote(
    term: int,
    last: tuple[int, int],
    *,
    sender: str = "n2",
    recipient: str = "n1",
    pre_vote: bool = False,
    transfer: bool = False,
) -> RequestVote:
    """Make a RequestVote of a candidate whose log ends with ``last`` (index, term)."""
    return RequestVote(
        term=term,
        sender=sender,
        recipient=recipient,
        last_log_index=last[0],
        last_log_term=last[1],
        pre_vote=pre_vote,
        leadership_transfer=transfer,
    )


def vote(
    term: int, *, granted: bool = True, sender: str = "n2", recipient: str = "n1", pre: bool = False
) -> RequestVoteResponse:
    """Make a RequestVoteResponse."""
    return RequestVoteResponse(
        term=term, sender=sender, recipient=recipient, vote_granted=granted, pre_vote=pre
    )


def acknowledgement(
    term: int,
    match: int,
    *,
    epoch: int,
    sender: str = "n2",
    recipient: str = "n1",
    read_round: int = 0,
) -> AppendEntriesResponse:
    """Make a successful AppendEntriesResponse."""
    return AppendEntriesResponse(
        term=term,
        sender=sender,
        recipient=recipient,
        success=True,
        match_index=match,
        rejected_index=0,
        conflict_index=0,
        conflict_term=0,
        read_round=read_round,
        epoch=epoch,
    )


def timeout_now(term: int, *, sender: str = "n2", recipient: str = "n1") -> TimeoutNow:
    """Make a TimeoutNow."""
    return TimeoutNow(term=term, sender=sender, recipient=recipient)


def response_to[M: Message](server: Server, message: Message, kind: type[M]) -> M:
    """Deliver ``message`` to ``server`` and return its only response of type ``kind``."""
    server.network.take_sent()
    server.step(message)
    responses = [m for m in server.network.take_sent() if isinstance(m, kind)]
    assert len(responses) == 1, f"wanted one {kind.__name__}, got {responses}"
    server.network.in_flight.clear()
    return responses[0]


def vote_response_to(server: Server, message: RequestVote) -> RequestVoteResponse:
    """Deliver a RequestVote and return the response."""
    return response_to(server, message, RequestVoteResponse)


def append_response_to(server: Server, message: AppendEntries) -> AppendEntriesResponse:
    """Deliver an AppendEntries and return the response."""
    return response_to(server, message, AppendEntriesResponse)


def sent[M: Message](cluster: Cluster, kind: type[M], *, recipient: str | None = None) -> list[M]:
    """Return the messages of ``kind`` sent since the last call. They stay in flight."""
    messages = [m for m in cluster.network.take_sent() if isinstance(m, kind)]
    return [m for m in messages if recipient is None or m.recipient == recipient]


def grants(server: Server, message: RequestVote) -> bool:
    """Deliver a RequestVote and return whether the vote is granted. There may be no response."""
    server.network.take_sent()
    server.step(message)
    return any(
        isinstance(m, RequestVoteResponse) and m.vote_granted for m in server.network.take_sent()
    )
