"""Incoming streams, and incoming vote requests that wait for the core's response."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Generic, TypeVar

import gevent
from gevent.event import AsyncResult

from anchor.raft.errors import InvalidMessage
from anchor.raft.messages import AppendEntriesResponse, RequestVote, RequestVoteResponse
from anchor.transport import codec
from anchor.transport.codec import Malformed
from anchor.transport.outbox import Outbox, join_append_responses
from anchor.transport.peer_auth import Admission, Rejection, check_certificate
from anchor.transport.requests import ForwardResponse
from anchor.transport.rpc import Sending, Status

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.transport.handler import TransportHandler
    from anchor.transport.rpc import ServerCall

_LOGGER = logging.getLogger("anchor.transport")
_MAX_RESPONSES = 4096

R = TypeVar("R", AppendEntriesResponse, ForwardResponse)


def malformed(error: Exception) -> Rejection:
    """Return the rejection for an invalid message."""
    return Rejection(Status.INVALID_ARGUMENT, "malformed", str(error)[:300])


def too_many(what: str) -> Rejection:
    """Return the rejection for a call that exceeds a limit."""
    return Rejection(Status.RESOURCE_EXHAUSTED, "too_many", f"too many {what}")


class InboundStream(Generic[R]):
    """A stream that a peer opened. ``sender`` is empty until the first message is authenticated.

    ``on_message`` handles the messages in order. An exception from it ends the stream.
    """

    is_of_a_leader = False

    def __init__(
        self,
        admission: Admission,
        call: ServerCall,
        on_wire: Callable[[bytes], None],
        on_ended: Callable[[Rejection | None], None],
    ) -> None:
        self.sender = ""
        self.rejection: Rejection | None = None
        self.outbox: Outbox[R] = self._new_outbox()
        self._admission = admission
        self._call = call
        self._on_wire = on_wire
        self._on_ended = on_ended
        self._ended = False
        self._accepted: codec.Header | None = None
        self._generation = -1
        self._header = codec.Header()  # for responses; set once the sender is authenticated
        self._sending: Sending[R] = Sending(call, self.outbox, self._encoded, self._finish)
        call.on_gone = self.end

    def start(self) -> None:
        self._call.greet()
        self._call.receive(self._hear)

    @property
    def arriving_seconds(self) -> float:
        """The time allowed for the part of a message that has arrived so far."""
        return self._call.arriving_seconds

    def _hear(self, wire: bytes | None) -> None:
        if self._ended:
            return
        if wire is None:
            self.outbox.close()  # queued responses are still sent
            self._end()
            return
        self._call.receive(self._hear)
        try:
            self._on_wire(wire)
        except (Malformed, InvalidMessage) as error:
            self.end(malformed(error))
        except Rejection as rejection:
            self.end(rejection)
        except (Exception, gevent.Timeout):
            _LOGGER.exception("failed to handle a message from %r", self.sender)
            self.end(Rejection(Status.INTERNAL, "internal", "internal error"))

    def _new_outbox(self) -> Outbox[R]:
        return Outbox(_MAX_RESPONSES, 64 << 20)

    def admit(self, header: codec.Header) -> bool:
        """Check a message's header and return whether it is the stream's first.

        Raises Rejection.
        """
        if header == self._accepted and self._generation == self._admission.generation:
            return False
        check_certificate(self._call.nodes, header.sender)
        envelope = codec.envelope(header)
        self._admission.check(envelope, leads=self.is_of_a_leader)
        first = not self.sender
        if not first and envelope.sender != self.sender:
            raise malformed(ValueError("the sender changed within a stream"))
        self.sender = envelope.sender
        self._accepted = header
        self._generation = self._admission.generation
        local = self._admission
        self._header = codec.header(
            local.cluster_id,
            local.member_id,
            local.incarnation,
            envelope.sender,
            envelope.sender_incarnation,
        )
        return first

    def end(self, rejection: Rejection | None = None) -> None:
        """End the call, with an error status if there is a rejection. This is idempotent."""
        if not self._ended:
            self._ended = True  # set first, because the calls below may re-enter this method
            self.rejection = rejection
            self._call.is_ending()
            self.outbox.close(discard=True)
            self._end()

    def _end(self) -> None:
        self._ended = True
        self._on_ended(self.rejection)

    def _finish(self) -> None:
        if self.rejection is None:
            self._call.finish()
        else:
            self._call.finish(self.rejection.status, self.rejection.detail)

    def _encoded(self, response: R) -> bytes:
        raise NotImplementedError


class InboundAppends(InboundStream[AppendEntriesResponse]):
    """A leader's stream of AppendEntries."""

    is_of_a_leader = True

    def _new_outbox(self) -> Outbox[AppendEntriesResponse]:
        return Outbox(_MAX_RESPONSES, 64 << 20, join_append_responses)

    def _encoded(self, response: AppendEntriesResponse) -> bytes:
        return codec.encode_append_response(self._header, response)


class InboundForward(InboundStream[ForwardResponse]):
    """A follower's stream of forwarded requests."""

    def reply(self, response: ForwardResponse) -> None:
        """Queue a response, unless the stream has ended."""
        self.outbox.put(response, 64)

    def _encoded(self, response: ForwardResponse) -> bytes:
        return codec.encode_forward_response(self._header, response)


class _Ballot:
    """A RequestVote RPC that waits for the core's response."""

    def __init__(self, request: RequestVote) -> None:
        self.request = request
        self.decided: AsyncResult[RequestVoteResponse | None] = AsyncResult()


class Ballots:
    """Matches the core's vote responses to the RequestVote RPCs that wait for them.

    A response matches the request with the same candidate, kind (vote or pre-vote) and term. A
    denial carries the voter's own term, so without an exact match it goes to the oldest request of
    that candidate and kind. A mismatch is harmless, because responses are self-contained.
    """

    _MAX_PER_CANDIDATE = 4
    _MAX_CANDIDATES = 16  # counted per kind; nodes outside the configuration may request votes too

    def __init__(self, handler: TransportHandler) -> None:
        self._handler = handler
        self._open: dict[tuple[str, bool], list[_Ballot]] = {}

    def ask(self, request: RequestVote, timeout: float) -> RequestVoteResponse | None:
        """Pass the request to the core and wait for its response. Return None on timeout."""
        key = (request.sender, request.pre_vote)
        if len(self._open) >= self._MAX_CANDIDATES and key not in self._open:
            raise too_many("candidates at once")
        ballot = _Ballot(request)
        ballots = self._open.setdefault(key, [])
        ballots.append(ballot)
        if len(ballots) > self._MAX_PER_CANDIDATE:
            ballots.pop(0).decided.set(None)
        try:
            self._handler.on_message(request)
            return ballot.decided.get(timeout=timeout)
        except gevent.Timeout:
            return None
        finally:
            if ballot in ballots:
                ballots.remove(ballot)
            if not ballots and self._open.get(key) is ballots:
                del self._open[key]

    def answer(self, response: RequestVoteResponse) -> None:
        """Complete the RPC that waits for this response, if there still is one."""
        ballots = self._open.get((response.recipient, response.pre_vote))
        if not ballots:
            return
        exact = [b for b in ballots if b.request.term == response.term]
        ballot = (exact or ballots)[0]
        ballots.remove(ballot)
        ballot.decided.set(response)

    def close(self) -> None:
        """Wake all waiting RPCs without a response."""
        for ballots in self._open.values():
            for ballot in ballots:
                ballot.decided.set(None)
