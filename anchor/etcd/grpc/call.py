"""The state of one gRPC call."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from anchor.etcd.grpc.request_body import RequestBody
from anchor.http2.connection import Stream

if TYPE_CHECKING:
    from collections.abc import Callable

    from gevent.event import Event
    from google.protobuf.message import Message

    from anchor.etcd.grpc.request_body import BodyQueue, RequestQueue
    from anchor.etcd.grpc.request_head import RequestHead
    from anchor.event_loop.budget import Budget

NEVER = math.inf
EMPTY = memoryview(b"")
KEEP_ALIVE = "lease_keep_alive"
PLAIN_HTTP = "HTTP/2"  # the handler name of the requests that are not gRPC


@dataclass(frozen=True, slots=True)
class Handler:
    """The implementation of an RPC method. ``status_counts`` counts ended calls by status code."""

    parse: Callable[[bytes], Message]
    execute: Callable[..., Any]
    is_streaming: bool
    name: str
    status_counts: list[int]


@dataclass(slots=True, eq=False)
class Call(Stream):
    """One call on one HTTP/2 stream. Once ``is_closed``, nothing more is sent for it."""

    handler: Handler
    head: RequestHead
    deadline: float = NEVER  # the client's
    started_at: float = 0.0  # on the monotonic clock
    timeout_seconds: float = NEVER  # the client's, from then on
    upload_seconds: float = 0.0  # how long its client took to send a message of several frames
    is_dispatched: bool = False  # kept only for such a message, or one whose bytes are counted
    status: int = 0  # the code that it ended with
    connection_id: int = 0
    message_deadline: float = NEVER  # when the rest of the current message must have arrived
    is_closed: bool = False
    headers_sent: bool = False
    held_bytes: int = 0  # received without a reservation, and not processed yet
    awaits_memory: bool = False  # for a large message
    reserved_bytes: int = 0  # the memory reserved for that message
    assembler: RequestBody | None = None
    message: bytes | None = None  # the complete request of a unary call
    uncounted: bytes | None = None  # the same, until the call is counted for ``GET /top``
    requests: RequestQueue | BodyQueue | None = None  # of a streaming call
    resume: Callable[[Any], Any] | None = None  # replaces the handler once the store has answered
    is_running: bool = False  # a handler has its request, and releases that memory
    response_bytes: int = 0  # reserved for its response
    unsent: memoryview = EMPTY  # of the chunk that is being sent
    sent: Event | None = None  # set when that chunk is sent, or the call is closed
    is_small: bool = False  # the message that is being sent
    is_ready: bool = False  # it is queued for sending
    sent_bytes: int = 0  # since the last sweep
    lag_seconds: float = 0.0  # how far its client is behind the minimum rate

    @property
    def is_idle(self) -> bool:
        """Whether the call has no deadline, and no part of a request."""
        has_request = self.held_bytes or self.reserved_bytes or self.awaits_memory
        return self.deadline == self.message_deadline == NEVER and not has_request

    def has_cancelled(self, *, others_wait: bool) -> bool:  # noqa: ARG002 - cancellation is explicit in gRPC
        """Return whether the call was cancelled, has timed out or has lost its connection."""
        return self.is_closed

    def feed(self, data: bytes) -> list[bytes]:
        """Add received bytes and return the complete messages. Raises CallFailed."""
        if self.assembler is None:
            self.assembler = RequestBody()
        return self.assembler.feed(data)

    def reserve(self, budget: Budget, size: int) -> bool:
        """Wait for a share. Return False, with nothing reserved, if the call ends first."""
        return not self.is_closed and budget.reserve(size, owner=self)
