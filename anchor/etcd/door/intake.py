"""Flow control and memory limits for requests.

The connection window is refilled as data arrives. Clients interleave the frames of their streams,
so a window that waited for complete messages could fill up with incomplete ones and deadlock.
Stream windows limit the memory instead:

1. Each stream may send ``STREAM_WINDOW`` bytes without a reservation. Most requests, and all lease
   keepalives, need no more and never wait.
2. A larger message reserves its full size, first from the connection's budget and then from the
   node's. Its stream window is then opened for the whole message, so it can always be completed.
3. If the unreserved bytes of all connections exceed ``NODE_UNRESERVED_BYTES``, connections that
   hold more than ``_FAIR_SHARE_BYTES`` have further calls rejected.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import gevent

from anchor.etcd.door import frames
from anchor.etcd.door.budget import Budget
from anchor.etcd.door.call import MAX_REQUEST_BYTES, NEVER
from anchor.etcd.door.frames import CONNECTION_WINDOW, PREFIX_BYTES, STREAM_WINDOW
from anchor.etcd.door.telling import SLOWEST_BYTES_PER_SECOND, Telling
from anchor.etcd.errors import Code

if TYPE_CHECKING:
    from anchor.etcd.door.budget import NodeResources
    from anchor.etcd.door.call import Call
    from anchor.etcd.door.line import Line

HALF_WINDOW = CONNECTION_WINDOW // 2
TOO_LARGE = "etcdserver: request is too large"
TOO_MANY = "etcdserver: too many requests"
CONNECTION_REQUEST_BYTES = 8 << 20
NODE_UNRESERVED_BYTES = 64 << 20
_FAIR_SHARE_BYTES = 64 << 10
_MESSAGE_SECONDS = 10.0  # how far the sender of a message may fall behind the slowest rate


class Intake(Telling):
    """The part of a connection that decides how much the client may send."""

    def __init__(self, line: Line, resources: NodeResources) -> None:
        super().__init__(line, resources)
        self.allowed = CONNECTION_WINDOW  # the receive window
        self.held_bytes = 0  # received without a reservation, and not processed yet
        self.requests_budget = Budget(CONNECTION_REQUEST_BYTES)

    @property
    def now(self) -> float:
        """The door's clock."""
        raise NotImplementedError

    def refill_window(self) -> None:
        """Restore the connection window to its full size."""
        self.say(frames.widen(0, CONNECTION_WINDOW - self.allowed))
        self.allowed = CONNECTION_WINDOW

    def accept_bytes(self, call: Call, size: int) -> bool:
        """Account for received request bytes. Return False if the call was rejected instead."""
        if call.large_bytes:
            earned = call.message_due + size / SLOWEST_BYTES_PER_SECOND
            call.message_due = min(earned, self.now + _MESSAGE_SECONDS)
            return True
        # Streaming calls have a higher limit, so that unary calls cannot displace keepalives.
        limit = NODE_UNRESERVED_BYTES * (1 if call.requests is None else 2)
        if self.resources.unreserved_request_bytes > limit and self.held_bytes > _FAIR_SHARE_BYTES:
            self.finish(call, Code.RESOURCE_EXHAUSTED, TOO_MANY)
            return False
        self._set_held(call, call.held_bytes + size)
        return True

    def _set_held(self, call: Call, size: int) -> None:
        change, call.held_bytes = size - call.held_bytes, size
        self.held_bytes += change
        self.resources.unreserved_request_bytes += change

    def expect_more(self, call: Call) -> None:
        """Make sure that the rest of an incomplete message can arrive, and set its deadline."""
        pieces = call.pieces
        missing = 0 if pieces is None else pieces.missing_bytes
        if call.requests is not None and (not missing or call.requests.has_unread):
            call.message_due = NEVER  # request_taken continues from here
            return
        if pieces is None or not missing or call.awaits_place:
            return
        size = len(pieces) + missing
        if size > MAX_REQUEST_BYTES + PREFIX_BYTES:
            self.finish(call, Code.INVALID_ARGUMENT, TOO_LARGE)
        elif size <= STREAM_WINDOW or call.large_bytes:
            call.message_due = min(call.message_due, self.now + _MESSAGE_SECONDS)
            self._widen(call, missing)
        else:
            call.awaits_place = True
            call.message_due = NEVER
            gevent.spawn(self._admit, call, size)

    def _admit(self, call: Call, size: int) -> None:
        """Wait for memory for a large message, then open the stream window for it."""
        if not self._reserve(call, size):
            return
        call.awaits_place = False
        pieces = call.pieces
        if call.over or pieces is None or len(pieces) + pieces.missing_bytes != size:
            self._release(size)  # the call has ended, or the message fitted the default window
        elif call.requests is not None and call.requests.has_unread:
            self._release(size)
        else:
            call.large_bytes = size
            self._set_held(call, 0)
        if not call.over:
            self.expect_more(call)

    def _reserve(self, call: Call, size: int) -> bool:
        """Wait for both budgets for as long as the client waits."""
        if not self.requests_budget.reserve(call, size):
            return False
        while not call.over:
            if self.line.take_in(size):
                return True
        self.requests_budget.release(size)
        return False

    def _release(self, size: int) -> None:
        self.line.took_in(size)
        self.requests_budget.release(size)

    def _widen(self, call: Call, window: int) -> None:
        more = window - call.allowed
        if more > 0:
            call.allowed += more
            self.say(frames.widen(call.number, more))

    def release_request(self, call: Call) -> None:
        """Return the memory of the call's request to the budgets. This is idempotent."""
        self._set_held(call, 0)
        if call.large_bytes:
            size, call.large_bytes = call.large_bytes, 0
            self._release(size)

    def request_taken(self, call: Call) -> None:
        """Let a streaming call receive more, now that its handler has read every message."""
        self.release_request(call)
        if call.over or call.heard_all:
            return
        partial_bytes = len(call.pieces or b"")
        self._set_held(call, partial_bytes)
        if call.allowed < STREAM_WINDOW // 2 and partial_bytes < STREAM_WINDOW:
            self._widen(call, STREAM_WINDOW - partial_bytes)
        self.expect_more(call)
