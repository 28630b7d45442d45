"""The state of one gRPC call."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any, NamedTuple

from anchor.http2.connection import Stream
from anchor.http2.grpc_framing import MessageAssembler

if TYPE_CHECKING:
    from collections.abc import Callable

    from gevent.event import Event
    from google.protobuf.message import Message

    from anchor.etcd.grpc.request_queue import RequestQueue

NEVER = math.inf
EMPTY = memoryview(b"")
MAX_REQUEST_BYTES = 3 << 19  # 1.5 MiB, as in etcd
MAX_MESSAGE_BYTES = 2 << 20


class Handler(NamedTuple):
    """The implementation of an RPC method. ``status_counts`` counts ended calls by status code."""

    parse: Callable[[bytes], Message]
    execute: Callable[..., Any]
    is_streaming: bool
    name: str
    status_counts: list[int]


class Call(Stream):
    """One call on one HTTP/2 stream. Once ``is_closed``, nothing more is sent for it."""

    __slots__ = (
        "assembler",
        "awaits_memory",
        "connection_id",
        "deadline",
        "handler",
        "headers_sent",
        "held_bytes",
        "is_closed",
        "is_ready",
        "is_running",
        "is_small",
        "lag_seconds",
        "message",
        "message_deadline",
        "requests",
        "requires_leader",
        "reserved_bytes",
        "response_bytes",
        "sent",
        "sent_bytes",
        "token",
        "unsent",
    )

    def __init__(self, handler: Handler, deadline: float) -> None:
        self.connection_id = 0
        self.handler = handler
        self.deadline = deadline  # the client's deadline
        self.message_deadline = NEVER  # when the rest of the current message must have arrived
        self.requires_leader = False
        self.token: bytes | None = None
        self.is_closed = False
        self.headers_sent = False  # the response headers have been sent
        self.held_bytes = 0  # received without a reservation, and not processed yet
        self.awaits_memory = False  # it is waiting for memory for a large message
        self.reserved_bytes = 0  # the memory reserved for that message
        self.assembler: MessageAssembler | None = None
        self.message: bytes | None = None  # the complete request of a unary call
        self.requests: RequestQueue | None = None  # the request queue of a streaming call
        self.is_running = False  # a handler has its request, and releases that memory
        self.response_bytes = 0  # reserved for its response
        self.unsent = EMPTY  # of the chunk that is being sent
        self.sent: Event | None = None  # set when that chunk is sent, or the call is closed
        self.is_small = False  # the message that is being sent
        self.is_ready = False  # it is queued for sending
        self.sent_bytes = 0  # since the last sweep
        self.lag_seconds = 0.0  # how far its client is behind the minimum rate

    def has_cancelled(self, *, others_wait: bool) -> bool:  # noqa: ARG002 - cancellation is explicit in gRPC
        """Return whether the call was cancelled, has timed out or has lost its connection."""
        return self.is_closed

    def feed(self, data: bytes) -> list[bytes]:
        """Add received bytes and return the complete messages. Raises CallFailed."""
        if self.assembler is None:
            self.assembler = MessageAssembler(MAX_MESSAGE_BYTES)
        return self.assembler.feed(data)
