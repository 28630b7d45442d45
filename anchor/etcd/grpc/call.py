"""One call, as far as its connection knows it."""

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
MAX_REQUEST_BYTES = 3 << 19  # 1.5 MiB, as etcd has it
MAX_MESSAGE_BYTES = 2 << 20


class Handler(NamedTuple):
    """Who does a call. ``ended`` counts those that did, by their codes."""

    parse: Callable[[bytes], Message]
    do: Callable[..., Any]
    streams: bool
    name: str
    ended: list[int]


class Call:
    """A call. ``over``: its client hears nothing more of it."""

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
        self.number = number  # of the stream
        self.connection_id = 0
        self.handler = handler
        self.room = room  # so many bytes may be sent
        self.allowed = STREAM_WINDOW  # so many may come
        self.due = due  # when its client gives up
        self.message_due = NEVER  # when the rest of a message has to be here
        self.needs_leader = False
        self.token: bytes | None = None
        self.over = False
        self.has_begun = False  # to answer
        self.heard_all = False
        self.held_bytes = 0  # received without a reservation, and not processed yet
        self.awaits_place = False  # for a large message
        self.large_bytes = 0  # of that place
        self.pieces: Messages | None = None
        self.message: bytes | None = None  # the complete request of a unary call
        self.requests: Requests | None = None  # of one that streams
        self.is_running = False  # a handler has its request, and releases that memory
        self.response_bytes = 0  # reserved for its response
        self.unsent = NOTHING  # of the chunk that is being sent
        self.sent: Event | None = None  # set when that chunk is sent, or the call is over
        self.is_small = False  # the message that is being sent
        self.is_ready = False  # it is queued for sending
        self.sent_bytes = 0  # since the last sweep
        self.lag_seconds = 0.0  # how far its client is behind the slowest allowed rate

    def has_cancelled(self, *, others_wait: bool) -> bool:  # noqa: ARG002 - gRPC leaves no doubt
        """Return whether the call was cancelled, has timed out or has lost its connection."""
        return self.over

    def feed(self, piece: bytes) -> list[bytes]:
        """Take a part of what it says; the messages that are whole now. Raises CallFailed."""
        if self.pieces is None:
            self.pieces = Messages(MAX_MESSAGE_BYTES)
        return self.pieces.feed(piece)
