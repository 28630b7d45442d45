"""Incoming streams, and incoming vote requests that wait for the core's response."""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING

import gevent
from gevent.event import AsyncResult

from anchor.http2.grpc_framing import Status
from anchor.raft.errors import InvalidMessage
from anchor.raft.messages import AppendEntriesResponse, RequestVote, RequestVoteResponse
from anchor.transport import codec
from anchor.transport.codec import Malformed
from anchor.transport.outbox import Outbox
from anchor.transport.peer_auth import PeerAuthenticator, Rejection
from anchor.transport.requests import ForwardResponse
from anchor.transport.rpc.outbox_sender import OutboxSender

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.transport.dependencies import TransportHandler
    from anchor.transport.rpc.server import ServerCall

_LOGGER = logging.getLogger("anchor.transport")
_MAX_RESPONSES = 4096


def malformed(error: Exception) -> Rejection:
    """Return the rejection for an invalid message."""
    return Rejection(Status.INVALID_ARGUMENT, "malformed", str(error)[:300])


def too_many(what: str) -> Rejection:
    """Return the rejection for a call that exceeds a limit."""
    return Rejection(Status.RESOURCE_EXHAUSTED, "too_many", f"too many {what}")


class InboundStream[R: (AppendEntriesResponse, ForwardResponse)]:
    """A stream that a peer opened. ``sender`` is empty until the first message is authenticated.

    ``on_message`` handles the messages in order. An exception from it ends the stream.
    """

    is_from_leader = False

    def __init__(
        self,
        authenticator: PeerAuthenticator,
        call: ServerCall,
        on_message: Callable[[bytes], None],
        on_ended: Callable[[Rejection | None], None],
    ) -> None:
        self.sender = ""
        self.rejection: Rejection | None = None
        self.outbox: Outbox[R] = Outbox(_MAX_RESPONSES, 64 << 20)
        self._authenticator = authenticator
        self.last_activity = call.last_activity
        self._call = call
        self._on_message = on_message
        self._on_ended = on_ended
        self._ended = False
        self._authenticated_header: codec.Header | None = None
        self._generation = -1
        # The encoder gets the real header once the sender is authenticated.
        self._responses: OutboxSender[R] = OutboxSender(
            call, self.outbox, self._encoder_for(codec.Header()), self._finish
        )
        call.on_cancelled = self.end

    def start(self) -> None:
        self._call.send_response_headers()
        self._call.receive(self._on_request)

    @property
    def transfer_allowance_seconds(self) -> float:
        """The time allowed for the part of a message that has arrived so far."""
        return self._call.transfer_allowance_seconds

    def _on_request(self, wire: bytes | None) -> None:
        if self._ended:
            self._call.pause_receiving()
            return
        if wire is None:
            self.outbox.close()  # queued responses are still sent
            self._notify_ended()
            return
        try:
            self._on_message(wire)
        except (Malformed, InvalidMessage) as error:
            self.end(malformed(error))
        except Rejection as rejection:
            self.end(rejection)
        except Exception, gevent.Timeout:
            _LOGGER.exception("failed to handle a message from %r", self.sender)
            self.end(Rejection(Status.INTERNAL, "internal", "internal error"))

    def authenticate(self, header: codec.Header) -> bool:
        """Check a message's header and return whether it is the stream's first.

        Raises Rejection.
        """
        if (
            header == self._authenticated_header
            and self._generation == self._authenticator.generation
        ):
            return False
        self._authenticator.check(header, self._call.nodes, is_leader=self.is_from_leader)
        if not self.is_from_leader:
            self._authenticator.reject_barred(header, self._call.nodes)
        is_first = not self.sender
        if not is_first and header.sender != self.sender:
            raise malformed(ValueError("the sender changed within a stream"))
        self.sender = header.sender
        self._authenticated_header = header
        self._generation = self._authenticator.generation
        response_header = self._authenticator.header_to(self.sender, header.sender_incarnation)
        self._responses.encode = self._encoder_for(response_header)
        return is_first

    def end(self, rejection: Rejection | None = None) -> None:
        """End the call, with an error status if there is a rejection. This is idempotent."""
        if not self._ended:
            self._ended = True  # set first, because the calls below may re-enter this method
            self.rejection = rejection
            self._call.mark_closing()
            self.outbox.close(discard=True)
            self._notify_ended()

    def _notify_ended(self) -> None:
        self._ended = True
        self._on_ended(self.rejection)

    def _finish(self) -> None:
        if self.rejection is None:
            self._call.finish()
        else:
            self._call.finish(self.rejection.status, self.rejection.detail)

    def _encoder_for(self, header: codec.Header) -> Callable[[R], bytes]:
        raise NotImplementedError


class InboundAppends(InboundStream[AppendEntriesResponse]):
    """A leader's stream of AppendEntries."""

    is_from_leader = True

    def _encoder_for(self, header: codec.Header) -> Callable[[AppendEntriesResponse], bytes]:
        return codec.AppendResponseEncoder(header).encode


class InboundForward(InboundStream[ForwardResponse]):
    """A follower's stream of forwarded requests."""

    def reply(self, response: ForwardResponse) -> None:
        """Send or queue a response, unless the stream has ended."""
        self.outbox.send_or_put(response, 64)

    def _encoder_for(self, header: codec.Header) -> Callable[[ForwardResponse], bytes]:
        return partial(codec.encode_forward_response, header)


class _PendingVote:
    """A RequestVote RPC that waits for the core's response."""

    def __init__(self, request: RequestVote) -> None:
        self.request = request
        self.result: AsyncResult[RequestVoteResponse | None] = AsyncResult()


class PendingVotes:
    """Matches the core's vote responses to the RequestVote RPCs that wait for them.

    A response matches the request with the same candidate, kind (vote or pre-vote) and term. A
    denial carries the voter's own term, so without an exact match it goes to the oldest request of
    that candidate and kind. A mismatch is harmless, because responses are self-contained.
    """

    _MAX_PER_CANDIDATE = 4
    _MAX_CANDIDATES = 16  # counted per kind; nodes outside the configuration may request votes too

    def __init__(self, handler: TransportHandler) -> None:
        self._handler = handler
        self._pending: dict[tuple[str, bool], list[_PendingVote]] = {}

    def request_vote(self, request: RequestVote, timeout: float) -> RequestVoteResponse | None:
        """Pass the request to the core and wait for its response. Return None on timeout."""
        key = (request.sender, request.pre_vote)
        if len(self._pending) >= self._MAX_CANDIDATES and key not in self._pending:
            raise too_many("candidates at once")
        vote = _PendingVote(request)
        votes = self._pending.setdefault(key, [])
        votes.append(vote)
        if len(votes) > self._MAX_PER_CANDIDATE:
            votes.pop(0).result.set(None)
        try:
            self._handler.on_message(request)
            return vote.result.get(timeout=timeout)
        except gevent.Timeout:
            return None
        finally:
            if vote in votes:
                votes.remove(vote)
            if not votes and self._pending.get(key) is votes:
                del self._pending[key]

    def respond(self, response: RequestVoteResponse) -> None:
        """Complete the RPC that waits for this response, if there still is one."""
        votes = self._pending.get((response.recipient, response.pre_vote))
        if not votes:
            return
        exact = [b for b in votes if b.request.term == response.term]
        vote = (exact or votes)[0]
        votes.remove(vote)
        vote.result.set(response)

    def close(self) -> None:
        """Wake all waiting RPCs without a response."""
        for votes in self._pending.values():
            for vote in votes:
                vote.result.set(None)
