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
from anchor.etcd.grpc.call import EMPTY
from anchor.etcd.grpc.frames import DEFAULT_WINDOW, FRAME_BYTES, PREFIX_BYTES
from anchor.etcd.responses.chunked import ChunkedMessage
from anchor.system.yielding import yield_to_loop
from anchor.transport.rpc import http2

if TYPE_CHECKING:
    from collections.abc import Iterable

    from anchor.etcd.grpc.budget import NodeResources
    from anchor.etcd.grpc.call import Call
    from anchor.etcd.grpc.socket_protocol import ClientSocket

MIN_BYTES_PER_SECOND = 16 << 10
# How far a client may fall behind that rate before its call is ended:
STREAM_LAG_SECONDS = 600.0
RESPONSE_LAG_SECONDS = 30.0
CONTENDED_LAG_SECONDS = 2.0  # while other calls wait for the memory that its response holds
_BATCH_BYTES = 64 << 10


class ResponseWriter:
    """The sending half of a connection."""

    def __init__(self, client: ClientSocket, resources: NodeResources) -> None:
        self.client = client
        self.resources = resources
        self.said: list[bytes] = [frames.GREETING]
        self._is_receiving = False  # then what is said leaves at the end of it
        self.is_socket_full = False  # there is more than the socket took
        self.is_closed = False
        self.room = DEFAULT_WINDOW  # so much may be sent, on all streams together
        self.blocked: set[Call] = set()  # the calls that have unsent bytes
        # Those of them whose stream window is open, in the order in which they are served.
        self._ready_small: deque[Call] = deque()
        self._ready_large: deque[Call] = deque()
        self._is_scheduled = False
        self._sent_bytes = 0  # by go_on, since the last sweep
        self._bytes_since_yield = 0  # in this turn

    def close(self) -> None:
        """End the connection now."""
        raise NotImplementedError

    def close_call(self, call: Call) -> None:
        """Have nothing more to do with a call."""
        raise NotImplementedError

    def on_flushed(self) -> None:
        """There is nothing more to send for now."""
        raise NotImplementedError

    def on_socket_drained(self) -> None:
        """The socket took all there was, at last."""
        raise NotImplementedError

    def say(self, said: bytes) -> None:
        """Have it sent, together with what else there is to say."""
        if self.is_closed:
            return
        self.said.append(said)
        if len(self.said) == 1 and not self._is_receiving:
            self.client.flush_soon(self)  # which may be now

    def flush(self) -> None:
        """Send what there is to say, or as much of it as the socket takes."""
        if self.is_socket_full or self.is_closed or not self.said:
            return
        said, self.said = b"".join(self.said), []
        try:
            sent = self.client.socket.send(said)
        except BlockingIOError:
            sent = 0
        except OSError:
            self.close()
            return
        if sent < len(said):
            self.is_socket_full = True
            gevent.spawn(self._write_backlog, said[sent:])
        else:
            self.on_flushed()

    def _write_backlog(self, said: bytes) -> None:
        """Send the rest, as the socket takes it."""
        try:
            while said:
                self.client.send(said)
                said, self.said = b"".join(self.said), []
        except OSError:
            self.is_socket_full = False
            self.said = []
            self.close()
            return
        self.is_socket_full = False
        if not self.is_closed:
            self.resume_sending()
            self.on_socket_drained()

    def try_respond(self, call: Call, message: bytes) -> bool:
        """Send a unary response if that needs no waiting. Otherwise return False."""
        if call.is_closed:
            return True
        if not self._try_consume_window(call, len(message)):
            return False
        call.is_closed = True
        call.handler.status_counts[0] += 1
        self.say(frames.answer(call.stream_id, message))
        self.close_call(call)
        return True

    def _try_consume_window(self, call: Call, size: int) -> bool:
        """Whether a message can be said at once, and whole; then there is so much less room."""
        framed_size = size + PREFIX_BYTES
        if (
            framed_size > FRAME_BYTES
            or framed_size > call.send_window
            or framed_size > self.room
            or self.is_socket_full
        ):
            return False
        call.send_window -= framed_size
        self.room -= framed_size
        return True

    def _maybe_yield(self, size: int) -> None:
        """Let others have a turn after so much: who tells much and never waits would have all."""
        self._bytes_since_yield += size + FRAME_BYTES // 64
        if self._bytes_since_yield > _BATCH_BYTES:
            self._bytes_since_yield = 0
            self.flush()
            yield_to_loop()

    def finish(self, call: Call, code: int = 0, text: str = "") -> None:
        """End a call with this status; the first one counts."""
        if call.is_closed:
            return
        call.handler.status_counts[code] += 1
        said = frames.ending(call.stream_id, code, text, has_begun=call.headers_sent)
        if not call.remote_ended:  # and it need not say the rest
            said += frames.reset(call.stream_id, http2.NO_ERROR)
        self.say(said)
        self.close_call(call)

    def send(self, call: Call, message: bytes | ChunkedMessage) -> bool:
        """Send one message as the client reads it. Return False if the call ends first.

        A chunked message is always closed. Errors of its iterator are passed on.
        """
        if isinstance(message, ChunkedMessage):
            try:
                return self._send_chunks(call, message.length, message.chunks)
            finally:
                message.close()
        if call.is_closed:
            return False
        size = len(message)
        if not self._try_consume_window(call, size):
            return self._send_chunks(call, size, (message,))
        self.say(frames.message(call.stream_id, message, is_first=not call.headers_sent))
        call.headers_sent = True
        self._maybe_yield(size)
        return True

    def _send_chunks(self, call: Call, length: int, chunks: Iterable[bytes]) -> bool:
        if call.is_closed:
            return False
        if not call.headers_sent:
            call.headers_sent = True
            self.say(frames.response(call.stream_id))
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
        if data and not call.is_closed:
            sent = call.sent = call.sent or Event()
            sent.clear()
            call.unsent = memoryview(data)
            self.blocked.add(call)
            self.window_opened(call)
            sent.wait()
        return not call.is_closed

    def stop_sending(self, call: Call) -> None:
        """Drop the unsent bytes of a call, and wake its greenlet."""
        call.unsent = EMPTY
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
        if call.unsent and call.send_window > 0 and not call.is_ready:
            call.is_ready = True
            self._queue_of(call).append(call)
            self.resume_sending()

    def resume_sending(self) -> None:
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
        self.resume_sending()

    def _can_send(self) -> bool:
        has_data = bool(self._ready_small or self._ready_large)
        return has_data and self.room > 0 and not (self.is_socket_full or self.is_closed)

    def _send_batch(self) -> None:
        """Send one frame of each ready call in turn, until a batch is full."""
        batch_bytes = 0
        while batch_bytes < _BATCH_BYTES and self._can_send():
            queue = self._ready_small or self._ready_large
            call = queue.popleft()
            size = min(call.send_window, self.room, FRAME_BYTES, len(call.unsent))
            if size > 0:  # a change of SETTINGS can make a window negative
                self.said.append(frames.frame(http2.DATA, 0, call.stream_id, call.unsent[:size]))
                call.unsent = call.unsent[size:]
                call.send_window -= size
                self.room -= size
                call.sent_bytes += size
                self._sent_bytes += size
                batch_bytes += size + FRAME_BYTES // 64
            call.is_ready = bool(call.unsent) and call.send_window > 0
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
            progress = connection_bytes if call.send_window > 0 else call.sent_bytes
            call.sent_bytes = 0
            lag = call.lag_seconds + seconds - progress / MIN_BYTES_PER_SECOND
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
