"""Matching the core's vote responses to the RPCs that wait for them."""

from __future__ import annotations

import threading

import pytest

from anchor.raft.messages import RequestVote, RequestVoteResponse
from anchor.transport.incoming.streams import PendingVotes
from anchor.transport.peer_auth import Rejection
from tests.support.transport.harness import FakeNode


def vote_request(term: int, candidate: str = "a", *, pre_vote: bool = False) -> RequestVote:
    """Build a candidate's vote request."""
    return RequestVote(term, candidate, "b", 1, 1, pre_vote)


def vote_response(
    term: int, candidate: str = "a", *, pre_vote: bool = False
) -> RequestVoteResponse:
    """Build this node's denial of a vote."""
    return RequestVoteResponse(term, "b", candidate, vote_granted=False, pre_vote=pre_vote)


class Voter:
    """Pending votes whose callers wait in threads."""

    def __init__(self) -> None:
        self.node = FakeNode("b")
        self.node.grants_votes = False
        self.votes = PendingVotes(self.node)
        self.results: list[RequestVoteResponse | None] = []
        self._callers: list[threading.Thread] = []

    def request(self, vote: RequestVote, timeout: float = 120.0) -> None:
        """Start a caller that waits for the response."""
        count = len(self.node.received)
        self.results.append(None)

        def wait() -> None:
            self.results[count] = self.votes.request_vote(vote, timeout)

        caller = threading.Thread(target=wait)
        self._callers.append(caller)
        caller.start()
        self.node.wait_until(lambda: len(self.node.received) > count)

    def wait_for_caller(self, position: int) -> None:
        """Wait until the caller of this request has returned."""
        self._callers[position].join(60)
        assert not self._callers[position].is_alive()

    def close(self) -> list[RequestVoteResponse | None]:
        """Wake all callers and return their responses, in request order."""
        self.votes.close()
        for position in range(len(self._callers)):
            self.wait_for_caller(position)
        return self.results


def test_response_goes_to_the_request_of_its_term() -> None:
    voter = Voter()
    voter.request(vote_request(5))
    voter.request(vote_request(6))
    voter.votes.respond(vote_response(6))
    assert voter.close() == [None, vote_response(6)]


def test_denial_with_another_term_goes_to_the_oldest_request() -> None:
    voter = Voter()
    voter.request(vote_request(5))
    voter.request(vote_request(6))
    voter.votes.respond(vote_response(9))
    assert voter.close() == [vote_response(9), None]


def test_responses_are_matched_by_candidate_and_kind() -> None:
    voter = Voter()
    voter.request(vote_request(5, "a"))
    voter.request(vote_request(5, "c"))
    voter.request(vote_request(5, "a", pre_vote=True))
    voter.votes.respond(vote_response(5, "c"))
    voter.votes.respond(vote_response(5, "a", pre_vote=True))
    assert voter.close() == [None, vote_response(5, "c"), vote_response(5, "a", pre_vote=True)]


def test_response_after_the_timeout_is_dropped() -> None:
    voter = Voter()
    voter.request(vote_request(5), timeout=0.0)
    assert voter.close() == [None]
    voter.votes.respond(vote_response(5))


def test_fifth_request_of_a_candidate_displaces_its_oldest() -> None:
    voter = Voter()
    terms = range(5, 10)
    for term in terms:
        voter.request(vote_request(term))
    voter.wait_for_caller(0)
    for term in terms[1:]:
        voter.votes.respond(vote_response(term))
    assert voter.close() == [None, *map(vote_response, terms[1:])]


def test_seventeenth_candidate_is_rejected() -> None:
    voter = Voter()
    for number in range(16):
        voter.request(vote_request(5, f"c{number}"))
    with pytest.raises(Rejection):
        voter.votes.request_vote(vote_request(5, "one too many"), 0.0)
    voter.close()
