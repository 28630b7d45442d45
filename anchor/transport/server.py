"""The peer gRPC service. Each method authenticates and decodes a request for the handler."""

from __future__ import annotations

import errno
import logging
import time
from collections.abc import Callable
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, TypeVar

import gevent

from anchor.raft.errors import InvalidMessage
from anchor.transport import channel as channels
from anchor.transport import codec
from anchor.transport.admin_requests import OrderRequest
from anchor.transport.codec import Malformed
from anchor.transport.errors import BindFailed, PortInUse
from anchor.transport.inbound import (
    Ballots,
    InboundAppends,
    InboundForward,
    malformed,
    too_many,
)
from anchor.transport.peer_auth import RefusalLog, Rejection, check_certificate
from anchor.transport.rpc import Method, RpcServer, ServerCall, Status
from anchor.transport.rpc.status import STOPPING
from anchor.transport.snapshot_receiving import SnapshotReceiving

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.raft.messages import (
        AppendEntriesResponse,
        InstallSnapshotResponse,
        RequestVoteResponse,
    )
    from anchor.transport.dependencies import Parts
    from anchor.transport.snapshots import SnapshotReceiver

_LOGGER = logging.getLogger("anchor.transport")
_MAX_STRANGERS = 16  # per kind: unidentified streams, non-member streams, membership calls
_LONGEST_CALL_SECONDS = 60.0
# Join errors that are logged here too, because the operator has to inspect both nodes.
_NOT_WHO_IT_SAYS = frozenset({"incarnation_conflict", "membership_conflict", "wrong_node"})

S = TypeVar("S", InboundAppends, InboundForward)
Unary = Callable[[bytes, ServerCall], bytes]


class Server:
    """Serves the peer RPCs and keeps each member's newest stream of each kind."""

    def __init__(
        self,
        bind_address: str,
        parts: Parts,
        on_spoke: Callable[..., None],
        receiver: SnapshotReceiver | None,
    ) -> None:
        self._bind_address = bind_address
        self._admission = parts.admission
        self._handler = parts.handler
        self._options = parts.options
        self._on_spoke = on_spoke
        self._refusals = RefusalLog()
        self._encryption = parts.encryption
        if parts.encryption is not None:
            self._refusals = RefusalLog(say=parts.encryption.say)
            parts.encryption.on_refused = self._refused_to_meet
            parts.encryption.on_refusal = self._refusals.refused_by
        self._ballots = Ballots(parts.handler)
        self._snapshots = SnapshotReceiving(parts, receiver) if receiver is not None else None
        self._appends: dict[str, InboundAppends] = {}
        self._forwards: dict[str, InboundForward] = {}
        self._nameless: dict[InboundAppends | InboundForward, float] = {}
        self._strangers = 0
        self._server: RpcServer | None = None
        self.port = 0

    # --- Lifecycle ---

    def start(self) -> None:
        """Bind and serve; raises PortInUse or BindFailed."""
        server = RpcServer(
            self._methods(),
            self._options.max_message_bytes,
            self._options.max_concurrent_calls,
            self._encryption,
        )
        try:
            server.listen(self._bind_address)
        except (OSError, ValueError) as error:
            raise _bind_error(self._bind_address, error) from None
        server.start()
        self.port, self._server = server.port, server

    def stop(self, grace_seconds: float) -> None:
        """Reject new calls, end the streams, and give unary calls the grace period."""
        if self._server is None:
            return
        self._server.refuse_new()  # first, or peers would reconnect as soon as their streams end
        gone = Rejection(Status.UNAVAILABLE, "stopping", STOPPING)
        for stream in [*self._appends.values(), *self._forwards.values(), *self._nameless]:
            stream.end(gone)
        self._ballots.close()
        if self._snapshots is not None:
            self._snapshots.close()
        self._server.stop(grace_seconds)

    def check(self, now: float) -> None:
        """End streams that are silent for too long. The monitor calls this."""
        if self._snapshots is not None:
            self._snapshots.check(now)
        patience = self._options.first_message_timeout_ms / 1000
        for stream, since in list(self._nameless.items()):
            if now - since > patience + stream.arriving_seconds:
                stream.end(Rejection(Status.DEADLINE_EXCEEDED, "silent", "no message in time"))
        if self._server is not None:
            self._server.check(now, patience)

    # --- Responses from the node ---

    def answer_append(self, response: AppendEntriesResponse) -> None:
        """Send the response on the leader's newest stream, if there is one."""
        stream = self._appends.get(response.recipient)
        if stream is not None:
            stream.outbox.pass_on(response, 64)

    def answer_vote(self, response: RequestVoteResponse) -> None:
        """Complete the RequestVote RPC that waits for this response."""
        self._ballots.answer(response)

    def answer_snapshot(self, response: InstallSnapshotResponse) -> None:
        """Complete the InstallSnapshot RPC that waits for this response."""
        if self._snapshots is not None:
            self._snapshots.answer(response)

    def refuse(self, member_id: str, reason: str) -> None:
        """End a member's streams because the core found one of its messages invalid."""
        rejection = malformed(ValueError(reason))
        self._refusals.refused(member_id, rejection.reason, rejection.detail)
        for stream in (self._appends.get(member_id), self._forwards.get(member_id)):
            if stream is not None:
                stream.end(rejection)

    # --- Streams ---

    def _append_entries(self, call: ServerCall) -> None:
        def on_wire(wire: bytes) -> None:
            header, message = codec.decode_append(wire)
            if stream.admit(header):
                self._adopt(self._appends, stream, header, call.host)
            self._handler.on_message(message)  # first, because a commit may be waiting for it
            self._on_spoke(stream.sender, header.sender_incarnation)

        stream = InboundAppends(
            self._admission,
            call,
            on_wire,
            lambda why: self._ended(self._appends, stream, call, why),
        )
        self._begin(stream)

    def _forward(self, call: ServerCall) -> None:
        def on_wire(wire: bytes) -> None:
            header, request = codec.decode_forward(wire)
            if stream.admit(header):
                self._adopt(self._forwards, stream, header, call.host)
            self._handler.on_forward(request, stream.reply)

        stream = InboundForward(
            self._admission,
            call,
            on_wire,
            lambda why: self._ended(self._forwards, stream, call, why),
        )
        self._begin(stream)

    def _begin(self, stream: InboundAppends | InboundForward) -> None:
        if len(self._nameless) >= _MAX_STRANGERS:
            stream.end(too_many("unidentified streams"))
            return
        self._nameless[stream] = time.monotonic()
        stream.start()

    def _ended(
        self, table: dict[str, S], stream: S, call: ServerCall, why: Rejection | None
    ) -> None:
        self._nameless.pop(stream, None)
        if table.get(stream.sender) is stream:
            del table[stream.sender]
        if why is not None:
            self._rejected(call.host, why, stream.sender)

    def _adopt(self, table: dict[str, S], stream: S, header: codec.Header, host: str) -> None:
        """Register a newly authenticated stream, replacing the member's older one."""
        older = table.get(stream.sender)
        if older is None and self._is_crowded(table, stream.sender):
            raise too_many("streams from non-members")
        self._nameless.pop(stream, None)
        table[stream.sender] = stream
        if older is not None:
            older.end(Rejection(Status.ABORTED, "replaced", "a newer stream replaced it"))
        self._on_spoke(stream.sender, header.sender_incarnation, host)

    def _is_crowded(self, table: dict[str, S], newcomer: str) -> bool:
        members = self._admission.members
        strangers = sum(1 for sender in table if sender not in members)
        return newcomer not in members and strangers >= _MAX_STRANGERS

    # --- Unary calls ---

    def _heartbeat(self, wire: bytes, call: ServerCall) -> bytes:
        """Handle an out-of-band heartbeat. Its Raft response returns on the leader's stream."""
        header, message = codec.decode_append(wire)
        envelope = envelope_of(header, call)
        self._admission.check(envelope, leads=True)
        if message.entries:
            raise Malformed("a heartbeat with entries")
        self._on_spoke(envelope.sender, envelope.sender_incarnation, call.host)
        self._handler.on_message(message)
        return b""

    def _request_vote(self, wire: bytes, call: ServerCall) -> bytes:
        header, message = codec.decode_vote(wire)
        envelope = envelope_of(header, call)
        self._admission.check(envelope, leads=True)
        self._on_spoke(envelope.sender, envelope.sender_incarnation, call.host)
        timeout = min(_time_left(call), self._options.vote_timeout_ms / 1000)
        response = self._ballots.ask(message, timeout)
        if response is None:
            raise Rejection(Status.DEADLINE_EXCEEDED, "", "timed out")
        return codec.encode_vote_response(self._header_to(envelope), response)

    def _timeout_now(self, wire: bytes, call: ServerCall) -> bytes:
        header, message = codec.decode_timeout_now(wire)
        self._admission.check(envelope_of(header, call))
        self._handler.on_message(message)
        return b""

    def _identify(self, wire: bytes, call: ServerCall) -> bytes:
        envelope = codec.decode_identify(wire)
        check_certificate(call.nodes, envelope.sender)
        if self._admission.is_member(envelope.sender, envelope.sender_incarnation):
            self._on_spoke(envelope.sender, envelope.sender_incarnation, call.host)
        return codec.encode_identification(self._handler.on_identify(envelope.sender_incarnation))

    def _compare_digest(self, wire: bytes, call: ServerCall) -> bytes:
        header, question = codec.decode_compare_digest(wire)
        envelope = envelope_of(header, call)
        self._admission.check(envelope)
        digest = self._handler.on_compare_digest(question)
        return codec.encode_digest(self._header_to(envelope), digest)

    def _join(self, wire: bytes, call: ServerCall) -> bytes:
        header, request = codec.decode_join(wire)
        self._admission.check_protocol(envelope_of(header, call))
        if isinstance(request, OrderRequest):  # from an older version
            return self._carry_out(request, call)
        with self._stranger():
            response = self._handler.on_join(request, _time_left(call))
        if response.error_code in _NOT_WHO_IT_SAYS:
            who, why = request.member_id, response.error_detail
            self._refusals.refused(who, response.error_code, f"join denied: {why}")
        return codec.encode_join_response(response)

    def _remove(self, wire: bytes, call: ServerCall) -> bytes:
        header, request = codec.decode_remove(wire)
        self._admission.check_own_cluster(envelope_of(header, call))
        with self._stranger():
            response = self._handler.on_remove(request, _time_left(call))
        return codec.encode_remove_response(response)

    def _order(self, wire: bytes, call: ServerCall) -> bytes:
        header, request = codec.decode_order(wire)
        self._admission.check_protocol(envelope_of(header, call))
        return self._carry_out(request, call)

    def _carry_out(self, request: OrderRequest, call: ServerCall) -> bytes:
        with self._stranger():
            response = self._handler.on_order(request, _time_left(call))
        return codec.encode_order_response(response)

    # --- Dispatch and error handling ---

    def _methods(self) -> dict[str, Method]:
        unary: dict[str, Unary] = {
            channels.HEARTBEAT: self._heartbeat,
            channels.REQUEST_VOTE: self._request_vote,
            channels.TIMEOUT_NOW: self._timeout_now,
            channels.IDENTIFY: self._identify,
            channels.COMPARE_DIGEST: self._compare_digest,
            channels.JOIN: self._join,
            channels.REMOVE: self._remove,
            channels.ORDER: self._order,
        }
        methods = {
            channels.APPEND_ENTRIES: Method(self._append_entries),
            channels.FORWARD_STREAM: Method(self._forward),
        }
        for path, behaviour in unary.items():
            methods[path] = Method(partial(self._serve_unary, behaviour), waits=True)
        if self._snapshots is not None:
            methods[channels.INSTALL_SNAPSHOT] = Method(
                partial(self._guarded, self._snapshots.install), waits=True
            )
        return methods

    def _serve_unary(self, behaviour: Unary, call: ServerCall) -> None:
        wire = next(call.messages(), None)
        if wire is None:
            call.finish(Status.INVALID_ARGUMENT, "a call without a message")
        else:
            self._guarded(partial(behaviour, wire), call)

    def _guarded(self, behaviour: Callable[[ServerCall], bytes], call: ServerCall) -> None:
        """Send the handler's response, or log its error and send that as a gRPC status."""
        try:
            answer = behaviour(call)
        except Rejection as error:
            rejection = error
        except (Malformed, InvalidMessage) as error:
            rejection = malformed(error)
        except (Exception, gevent.Timeout):
            _LOGGER.exception("failed to handle a peer RPC")
            rejection = Rejection(Status.INTERNAL, "", "internal error")
        else:
            call.answer(answer)
            return
        if not call.gone:
            self._rejected(call.host, rejection)
            call.finish(rejection.status, rejection.detail)

    def _refused_to_meet(self, host: str, why: str) -> None:
        self._refusals.refused(host, "encryption", why)

    def _rejected(self, host: str, rejection: Rejection, sender: str = "") -> None:
        """Log a rejection of a caller at ``host``, unless it is routine."""
        if rejection.reason not in {"", "replaced", "stopping"}:
            who = sender or rejection.sender or host
            self._refusals.refused(who, rejection.reason, rejection.detail)

    @contextmanager
    def _stranger(self) -> Iterator[None]:
        """Hold one of the slots for membership calls, which non-members may make too."""
        if self._strangers >= _MAX_STRANGERS:
            raise too_many("calls at once")
        self._strangers += 1
        try:
            yield
        finally:
            self._strangers -= 1

    def _header_to(self, envelope: codec.Envelope) -> codec.Header:
        local = self._admission
        return codec.header(
            local.cluster_id,
            local.member_id,
            local.incarnation,
            envelope.sender,
            envelope.sender_incarnation,
        )


def envelope_of(header: codec.Header, call: ServerCall) -> codec.Envelope:
    """Decode a header. Raises Rejection if the connection's certificate is not the sender's."""
    check_certificate(call.nodes, header.sender)
    return codec.envelope(header)


def _time_left(call: ServerCall) -> float:
    """Return the seconds until the caller's deadline, up to a maximum."""
    left = call.seconds_left
    return _LONGEST_CALL_SECONDS if left is None else min(left, _LONGEST_CALL_SECONDS)


def _bind_error(address: str, error: OSError | ValueError) -> BindFailed:
    """Convert a bind error to an exception with a message for the operator."""
    if isinstance(error, ValueError):
        return BindFailed(f"cannot listen on {address!r}: {error}")
    if error.errno == errno.EADDRINUSE:
        return PortInUse(
            f"cannot listen on {address}: the port is in use; stop what uses it, or choose "
            "another with --port"
        )
    return BindFailed(f"cannot listen on {address}: {error.strerror or error}")
