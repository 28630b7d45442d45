"""The state of one gRPC call."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any, NamedTuple

from anchor.etcd.grpc.frames import STREAM_WINDOW
from anchor.transport.rpc.framing import Messages

if TYPE_CHECKING:
    from collections.abc import Callable

    from gevent.event import Event
    from google.protobuf.message import Message

    from anchor.etcd.grpc.streaming import Requests

NEVER = math.inf
NOTHING = memoryview(b"")
MAX_REQUEST_BYTES = 3 << 19  # 1.5 MiB, as in etcd
MAX_MESSAGE_BYTES = 2 << 20


class Handler(NamedTuple):
    """The implementation of an RPC method. ``status_counts`` counts ended calls by status code."""

    parse: Callable[[bytes], Message]
    do: Callable[..., Any]
    streams: bool
    name: str
    ended: list[int]


class Call:
    """One call on one HTTP/2 stream. Once ``is_closed``, nothing more is sent for it."""

    __slots__ = (
        "allowed",
        "awaits_place",
        "connection_id",
        "due",
        "handler",
        "has_begun",
        "heard_all",
        "held_bytes",
        "is_ready",
        "is_running",
        "is_small",
        "lag_seconds",
        "large_bytes",
        "message",
        "message_due",
        "needs_leader",
        "number",
        "over",
        "pieces",
        "requests",
        "response_bytes",
        "room",
        "sent",
        "sent_bytes",
        "token",
        "unsent",
    )

    def __init__(self, number: int, handler: Handler, room: int, due: float) -> None:
        self.number = number
        self.connection_id = 0
        self.handler = handler
        self.room = room
        self.allowed = STREAM_WINDOW
        self.due = due  # the client's deadline
        self.message_due = NEVER  # when the rest of the current message must have arrived
        self.needs_leader = False
        self.token: bytes | None = None
        self.over = False
        self.has_begun = False  # the response headers have been sent
        self.heard_all = False
        self.held_bytes = 0  # received without a reservation, and not processed yet
        self.awaits_place = False  # it is waiting for memory for a large message
        self.large_bytes = 0  # the memory reserved for that message
        self.pieces: Messages | None = None
        self.message: bytes | None = None  # the complete request of a unary call
        self.requests: Requests | None = None  # the request queue of a streaming call
        self.is_running = False  # a handler has its request, and releases that memory
        self.response_bytes = 0  # reserved for its response
        self.unsent = NOTHING  # of the chunk that is being sent
        self.sent: Event | None = None  # set when that chunk is sent, or the call is closed
        self.is_small = False  # the message that is being sent
        self.is_ready = False  # it is queued for sending
        self.sent_bytes = 0  # since the last sweep
        self.lag_seconds = 0.0  # how far its client is behind the minimum rate

    def has_cancelled(self, *, others_wait: bool) -> bool:  # noqa: ARG002 - gRPC leaves no doubt
        """Return whether the call was cancelled, has timed out or has lost its connection."""
        return self.over

    def feed(self, piece: bytes) -> list[bytes]:
        """Add received bytes and return the complete messages. Raises CallFailed."""
        if self.pieces is None:
            self.pieces = Messages(MAX_MESSAGE_BYTES)
        return self.pieces.feed(piece)
