"""Sends responses at the speed at which the client reads them.

Messages go through two windows, their stream's and the connection's (RFC 9113 §5.2). A message that
fits both windows and one frame, as nearly all do, is queued at once. Any other message is sent
without being copied first: its greenlet sets ``call.unsent`` and waits, while ``go_on`` takes
frames from all such calls in turn, small messages first. It stops as soon as the socket is full, so
PING acknowledgements and keepalives wait behind one batch at most.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

import gevent
from gevent.event import Event

from anchor.etcd.errors import Code
from anchor.etcd.grpc import frames
from anchor.etcd.grpc.call import NOTHING
from anchor.etcd.grpc.frames import DEFAULT_WINDOW, FRAME_BYTES, PREFIX_BYTES
from anchor.etcd.responses.chunked import ChunkedMessage
from anchor.system.yielding import give_way
from anchor.transport.rpc import http2

if TYPE_CHECKING:
    from collections.abc import Iterable

    from anchor.etcd.grpc.budget import NodeResources
    from anchor.etcd.grpc.call import Call
    from anchor.etcd.grpc.socket_protocol import Line

SLOWEST_BYTES_PER_SECOND = 16 << 10
# How far a client may fall behind that rate before its call is ended:
STREAM_LAG_SECONDS = 600.0
RESPONSE_LAG_SECONDS = 30.0
CONTENDED_LAG_SECONDS = 2.0  # while other calls wait for the memory that its response holds
_BATCH_BYTES = 64 << 10


class Telling:
    """The sending half of a connection."""

    def __init__(self, line: Line, resources: NodeResources) -> None:
        self.line = line
        self.resources = resources
        self.said: list[bytes] = [frames.GREETING]
        self.is_hearing = False  # then what is said leaves at the end of it
        self.is_late = False  # there is more than the socket took
        self.is_over = False
        self.room = DEFAULT_WINDOW  # so much may be sent, on all streams together
        self.blocked: set[Call] = set()  # the calls that have unsent bytes
        # Those of them whose stream window is open, in the order in which they are served.
        self._ready_small: deque[Call] = deque()
        self._ready_large: deque[Call] = deque()
        self._is_scheduled = False
        self._sent_bytes = 0  # by go_on, since the last sweep
        self._told_bytes = 0  # in this turn

    def end(self) -> None:
        """End the connection now."""
        raise NotImplementedError

    def forget(self, call: Call) -> None:
        """Have nothing more to do with a call."""
        raise NotImplementedError

    def has_said_all(self) -> None:
        """There is nothing more to send for now."""
        raise NotImplementedError

    def has_caught_up(self) -> None:
        """The socket took all there was, at last."""
        raise NotImplementedError

    def say(self, said: bytes) -> None:
        """Have it sent, together with what else there is to say."""
        if self.is_over:
            return
        self.said.append(said)
        if len(self.said) == 1 and not self.is_hearing:
            self.line.flush_soon(self)  # which may be now

    def flush(self) -> None:
        """Send what there is to say, or as much of it as the socket takes."""
        if self.is_late or self.is_over or not self.said:
            return
        said, self.said = b"".join(self.said), []
        try:
            sent = self.line.socket.send(said)
        except BlockingIOError:
            sent = 0
        except OSError:
            self.end()
            return
        if sent < len(said):
            self.is_late = True
            gevent.spawn(self._catch_up, said[sent:])
        else:
            self.has_said_all()

    def _catch_up(self, said: bytes) -> None:
        """Send the rest, as the socket takes it."""
        try:
            while said:
                self.line.send(said)
                said, self.said = b"".join(self.said), []
        except OSError:
            self.is_late = False
            self.said = []
            self.end()
            return
        self.is_late = False
        if not self.is_over:
            self.go_on()
            self.has_caught_up()

    def answer_at_once(self, call: Call, message: bytes) -> bool:
        """Send a unary response if that needs no waiting. Otherwise return False."""
        if call.over:
            return True
        if not self._fits(call, len(message)):
            return False
        call.over = True
        call.handler.ended[0] += 1
        self.say(frames.answer(call.number, message))
        self.forget(call)
        return True

    def _fits(self, call: Call, size: int) -> bool:
        """Whether a message can be said at once, and whole; then there is so much less room."""
        framed = size + PREFIX_BYTES
        if framed > FRAME_BYTES or framed > call.room or framed > self.room or self.is_late:
            return False
        call.room -= framed
        self.room -= framed
        return True

    def _share_turns(self, size: int) -> None:
        """Let others have a turn after so much: who tells much and never waits would have all."""
        self._told_bytes += size + FRAME_BYTES // 64
        if self._told_bytes > _BATCH_BYTES:
            self._told_bytes = 0
            self.flush()
            give_way()

    def finish(self, call: Call, code: int = 0, text: str = "") -> None:
        """End a call with this status; the first one counts."""
        if call.over:
            return
        call.handler.ended[code] += 1
        said = frames.ending(call.number, code, text, has_begun=call.has_begun)
        if not call.heard_all:  # and it need not say the rest
            said += frames.reset(call.number, http2.NO_ERROR)
        self.say(said)
        self.forget(call)

    def send(self, call: Call, message: bytes | ChunkedMessage) -> bool:
        """Send one message as the client reads it. Return False if the call ends first.

        A chunked message is always closed. Errors of its iterator are passed on.
        """
        if isinstance(message, ChunkedMessage):
            try:
                return self._send_chunks(call, message.length, message.chunks)
            finally:
                message.close()
        if call.over:
            return False
        size = len(message)
        if not self._fits(call, size):
            return self._send_chunks(call, size, (message,))
        self.say(frames.message(call.number, message, is_first=not call.has_begun))
        call.has_begun = True
        self._share_turns(size)
        return True

    def _send_chunks(self, call: Call, length: int, chunks: Iterable[bytes]) -> bool:
        if call.over:
            return False
        if not call.has_begun:
            call.has_begun = True
            self.say(frames.response(call.number))
        call.lag_seconds = 0.0
        call.is_small = length <= FRAME_BYTES
        prefix, remaining = b"\0" + length.to_bytes(4, "big"), length
        for chunk in chunks:
            remaining -= len(chunk)
            if remaining < 0:
                break
            # The prefix shares a frame with the first chunk, unless that needs a large copy.
            parts = (prefix + chunk,) if len(chunk) <= _BATCH_BYTES else (prefix, chunk)
            del chunk  # A stalled call keeps only one copy.
            if not all(self._write(call, part) for part in parts):
                return False
            prefix = b""
        if remaining:
            raise RuntimeError(f"the chunks of a response do not add up to its {length} bytes")
        return self._write(call, prefix)

    def _write(self, call: Call, data: bytes) -> bool:
        """Wait until the socket has taken these bytes. Return False if the call ends first."""
        if data and not call.is_small:
            self.resources.sending_time.wait()  # then this greenlet can usually send at once
        if data and not call.over:
            sent = call.sent = call.sent or Event()
            sent.clear()
            call.unsent = memoryview(data)
            self.blocked.add(call)
            self.window_opened(call)
            sent.wait()
        return not call.over

    def stop_sending(self, call: Call) -> None:
        """Drop the unsent bytes of a call, and wake its greenlet."""
        call.unsent = NOTHING
        self.blocked.discard(call)
        if call.is_ready:
            call.is_ready = False
            self._queue_of(call).remove(call)
        if call.sent is not None:
            call.sent.set()

    def _queue_of(self, call: Call) -> deque[Call]:
        return self._ready_small if call.is_small else self._ready_large

    def window_opened(self, call: Call) -> None:
        """Continue sending on a stream, if it has unsent bytes and its window allows that."""
        if call.unsent and call.room > 0 and not call.is_ready:
            call.is_ready = True
            self._queue_of(call).append(call)
            self.go_on()

    def go_on(self) -> None:
        """Send what the windows and the socket allow, within the node's time slice."""
        while self._can_send() and not self._is_scheduled:
            if self.resources.sending_time.has_time:
                self._send_batch()
            else:
                self._is_scheduled = True
                self.resources.sending_time.call_later(self._resume)

    def _resume(self) -> None:
        self._is_scheduled = False
        self._send_batch()
        self.go_on()

    def _can_send(self) -> bool:
        has_data = bool(self._ready_small or self._ready_large)
        return has_data and self.room > 0 and not (self.is_late or self.is_over)

    def _send_batch(self) -> None:
        """Send one frame of each ready call in turn, until a batch is full."""
        batch_bytes = 0
        while batch_bytes < _BATCH_BYTES and self._can_send():
            queue = self._ready_small or self._ready_large
            call = queue.popleft()
            size = min(call.room, self.room, FRAME_BYTES, len(call.unsent))
            if size > 0:  # a change of SETTINGS can make a window negative
                self.said.append(frames.frame(http2.DATA, 0, call.number, call.unsent[:size]))
                call.unsent = call.unsent[size:]
                call.room -= size
                self.room -= size
                call.sent_bytes += size
                self._sent_bytes += size
                batch_bytes += size + FRAME_BYTES // 64
            call.is_ready = bool(call.unsent) and call.room > 0
            if call.is_ready:
                queue.append(call)
            elif not call.unsent:
                self.stop_sending(call)
        self.flush()

    def end_stalled_calls(self, seconds: float) -> None:
        """End the calls that the client has stopped reading. ``seconds`` have passed."""
        is_contended = self.resources.responses.is_exhausted
        connection_bytes, self._sent_bytes = self._sent_bytes, 0
        for call in list(self.blocked):
            # A call with an open window only waits for its turn on the connection.
            progress = connection_bytes if call.room > 0 else call.sent_bytes
            call.sent_bytes = 0
            lag = call.lag_seconds + seconds - progress / SLOWEST_BYTES_PER_SECOND
            call.lag_seconds = max(0.0, lag)
            if call.requests is not None:
                limit = STREAM_LAG_SECONDS
            elif is_contended and call.response_bytes:
                limit = CONTENDED_LAG_SECONDS
            else:
                limit = RESPONSE_LAG_SECONDS
            # RST_STREAM would mean CANCELLED: clients would give up watches and repeat writes.
            if lag > limit:
                self.finish(call, Code.UNAVAILABLE, "etcdserver: request timed out")
