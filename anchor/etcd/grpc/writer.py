"""Sends responses at the speed at which the client reads them.

Messages go through two windows, their stream's and the connection's (RFC 9113 §5.2). A message that
fits both windows and one frame, as nearly all do, is queued at once. Any other message is sent
without being copied first: its greenlet sets ``call.unsent`` and waits, while ``resume_sending``
takes frames from all such calls in turn, small messages first. It stops as soon as the socket is
full, so PING acknowledgements and keepalives wait behind one batch or burst at most.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

import gevent
from gevent.event import Event

from anchor.etcd.errors import Code
from anchor.etcd.grpc import frames
from anchor.etcd.grpc.call import EMPTY, PLAIN_HTTP
from anchor.etcd.responses.chunked import ChunkedMessage
from anchor.event_loop.request_trace import Sending
from anchor.event_loop.yielding import yield_to_loop
from anchor.http2.frames import DEFAULT_FRAME_BYTES, INTERNAL_ERROR, NO_ERROR, rst_stream
from anchor.http2.grpc_framing import PREFIX_BYTES

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from anchor.etcd.grpc.call import Call
    from anchor.etcd.grpc.request_head import Request
    from anchor.etcd.grpc.resources import NodeResources
    from anchor.etcd.grpc.socket_protocol import ClientSocket
    from anchor.http2.connection import Http2Connection

MIN_BYTES_PER_SECOND = 16 << 10
# How far a client may fall behind that rate before its call is ended:
STREAM_LAG_SECONDS = 600.0
RESPONSE_LAG_SECONDS = 30.0
CONTENDED_LAG_SECONDS = 2.0  # while other calls wait for the memory that its response holds
_BATCH_BYTES = 64 << 10
_BURST_BYTES = 384 << 10
_MAX_BURSTING_BYTES = 1 << 20  # of the node's response budget: 16 chunked responses
_FRAME_COST_BYTES = 256  # the CPU time of a frame, expressed in bytes


class ResponseWriter:
    """The sending half of a connection."""

    # Attribute access is slower in CPython once an object has 30 attributes outside of slots.
    __slots__ = (
        "_bytes_since_yield",
        "_is_corked",
        "_is_scheduled",
        "_output",
        "_ready_large",
        "_ready_small",
        "_sent_bytes",
        "_streamed_bytes",
        "_streaming_calls",
        "blocked",
        "client",
        "http",
        "is_closed",
        "is_socket_full",
        "resources",
    )

    http: Http2Connection[Call, Request]

    def __init__(self, client: ClientSocket, resources: NodeResources) -> None:
        self.client = client
        self.resources = resources
        self._output: list[bytes | memoryview] = []  # frames that have not been written yet
        self._streamed_bytes = 0  # of those, from ``_add_messages`` and ``_try_burst``
        self._is_corked = True  # while received frames are processed; a flush follows
        self.is_socket_full = False  # a greenlet is writing the backlog
        self.is_closed = False
        self.blocked: set[Call] = set()  # the calls that have unsent bytes
        # Those of them whose stream window is open, in the order in which they are served.
        self._ready_small: deque[Call] = deque()
        self._ready_large: deque[Call] = deque()
        self._streaming_calls = 0
        self._is_scheduled = False
        self._sent_bytes = 0  # by resume_sending, since the last sweep
        self._bytes_since_yield = 0

    def close(self) -> None:
        """Close the connection immediately."""
        raise NotImplementedError

    def close_call(self, call: Call) -> None:
        """Unregister a call and release its resources."""
        raise NotImplementedError

    def on_flushed(self) -> None:
        """Called when all output has been written."""
        raise NotImplementedError

    def on_socket_drained(self) -> None:
        """Called when a full socket has accepted the whole backlog."""
        raise NotImplementedError

    def write(self, data: bytes) -> None:
        """Buffer frames and schedule a flush."""
        if self.is_closed:
            return
        if self.http.owes_table_update:
            data = self.http.with_table_update(data)
        self._output.append(data)
        if len(self._output) == 1 and not self._is_corked:
            self.client.flush_soon(self)  # this may flush immediately

    def flush(self) -> None:
        """Write the buffered frames, and start a greenlet for what the socket does not accept."""
        if self.is_socket_full or self.is_closed or not self._output:
            return
        data, self._output, self._streamed_bytes = b"".join(self._output), [], 0
        try:
            sent = self.client.socket.send(data)
        except BlockingIOError:
            sent = 0
        except OSError:
            self.close()
            return
        self.resources.sent_bytes += sent
        if sent < len(data):
            self.is_socket_full = True
            gevent.spawn(self._write_backlog, data[sent:])
        else:
            self.on_flushed()

    def _write_backlog(self, data: bytes) -> None:
        """Write these bytes and all later output as the client reads them."""
        try:
            while data:
                self.client.send(data, may_stall=self._streaming_calls > 0)
                self.resources.sent_bytes += len(data)
                data, self._output = b"".join(self._output), []
        except OSError:
            self.is_socket_full = False
            self._output = []
            self.close()
            return
        self.is_socket_full = False
        if not self.is_closed:
            self.resume_sending()
            self.on_socket_drained()

    def can_respond(self, call: Call, size: int) -> bool:
        """Return whether a unary response of this size needs neither a wait nor a reservation.

        It must fit a batch. A client that stops reading then leaves two batches unsent at most.
        """
        max_bytes = min(call.send_window, self.http.send_window, _BATCH_BYTES) - PREFIX_BYTES
        return size <= max_bytes and not (self.is_socket_full or self.blocked)

    def try_respond(self, call: Call, message: bytes) -> bool:
        """Send a unary response if that needs no waiting. Otherwise return False."""
        if call.is_closed:
            return True
        if not self.is_socket_full and self.http.reserve_frame(call, len(message) + PREFIX_BYTES):
            call.is_closed = True
            call.handler.status_counts[0] += 1
            self.write(frames.unary_response(call.stream_id, message))
            self.close_call(call)
        elif self.can_respond(call, len(message)):
            call.headers_sent = True
            self.write(frames.response_headers(call.stream_id))  # this may fill the socket
            self._add_messages(call, [(b"", message)], len(message) + PREFIX_BYTES)
            self.finish(call)
        return call.is_closed

    def try_send(self, call: Call, messages: Sequence[tuple[bytes, bytes]]) -> bool:
        """Send further messages of a stream if that needs no waiting. Otherwise send none.

        Each message is a short head and a body, which many calls may share. This never yields.
        """
        size = 0
        for head, body in messages:
            size += PREFIX_BYTES + len(head) + len(body)
        is_blocked = self.is_socket_full or size > call.send_window or size > self.http.send_window
        if is_blocked or call.is_closed or self.is_closed or not call.headers_sent:
            return False
        self._add_messages(call, messages, size)
        return True

    def _add_messages(self, call: Call, messages: Sequence[tuple[bytes, bytes]], size: int) -> None:
        """Buffer messages of ``size`` bytes in all, which fit both windows."""
        http, output = self.http, self._output
        http.use_send_windows(call, size)
        is_first = not output
        for head, body in messages:
            frames.add_message(output, call.stream_id, head, body, http.max_send_frame_bytes)
        self._on_streamed(size, _BATCH_BYTES, is_first=is_first)

    def _on_streamed(self, size: int, max_bytes: int, *, is_first: bool) -> None:
        """Count bytes just added to the output. Flush now above ``max_bytes``, or else soon."""
        self._streamed_bytes += size
        if self._streamed_bytes > max_bytes:
            self.flush()
        elif is_first and not self._is_corked:
            self.client.flush_soon(self)

    def _maybe_yield(self, size: int) -> None:
        """Yield after each batch, so that a stream that never blocks cannot starve others."""
        self._bytes_since_yield += size + _FRAME_COST_BYTES
        if self._bytes_since_yield > _BATCH_BYTES:
            self._bytes_since_yield = 0
            self.flush()
            yield_to_loop()

    def finish(self, call: Call, code: int = 0, text: str = "") -> None:
        """End a call with this status, unless it has ended already."""
        if call.is_closed:
            return
        if call.handler.name == PLAIN_HTTP:  # it has no trailers that could report an error
            self.reset(call, INTERNAL_ERROR)
            return
        call.is_closed, call.status = True, code
        call.handler.status_counts[code] += 1
        data = frames.status(call.stream_id, code, text, headers_sent=call.headers_sent)
        if not call.remote_ended:  # tell the client to stop sending
            data += rst_stream(call.stream_id, NO_ERROR)
        self.write(data)
        self.close_call(call)

    def reset(self, call: Call, code: int) -> None:
        """End a call with an HTTP/2 stream error."""
        self.write(rst_stream(call.stream_id, code))
        self.close_call(call)

    def send_data(self, call: Call, data: bytes) -> bool:
        """Send part of a body that is not gRPC. Return False if the call ends first."""
        call.lag_seconds = 0.0  # the HTTP server enforces the minimum rate
        call.is_small = len(data) <= DEFAULT_FRAME_BYTES
        is_open = self._send_part(call, data)
        self._maybe_yield(len(data))
        return is_open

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
        if self.is_socket_full or not self.http.reserve_frame(call, size + PREFIX_BYTES):
            return self._send_chunks(call, size, (message,))
        self.write(frames.stream_message(call.stream_id, message, is_first=not call.headers_sent))
        call.headers_sent = True
        self._maybe_yield(size)
        return True

    def _send_chunks(self, call: Call, length: int, chunks: Iterable[bytes]) -> bool:
        if call.is_closed:
            return False
        if not call.headers_sent:
            call.headers_sent = True
            self.write(frames.response_headers(call.stream_id))
        call.lag_seconds = 0.0
        call.is_small = length <= DEFAULT_FRAME_BYTES
        prefix, remaining = b"\0" + length.to_bytes(4, "big"), length
        for chunk in chunks:
            remaining -= len(chunk)
            if remaining < 0:
                break
            # The prefix shares a frame with the first chunk, unless that needs a large copy.
            parts = (prefix + chunk,) if len(chunk) <= _BATCH_BYTES else (prefix, chunk)
            del chunk  # A stalled call keeps only one copy.
            if not all(self._send_part(call, part) for part in parts):
                return False
            prefix = b""
        if remaining:
            raise RuntimeError(f"the chunks of a response do not add up to its {length} bytes")
        return self._send_part(call, prefix)

    def _send_part(self, call: Call, data: bytes) -> bool:
        """Wait until the socket has taken these bytes. Return False if the call ends first."""
        if data and not call.is_small:
            self.resources.sending_time.wait()  # then this greenlet can usually send at once
            if self._try_burst(call, data):
                return not call.is_closed
        if data and not call.is_closed:
            sent = call.sent = call.sent or Event()
            sent.clear()
            call.unsent = memoryview(data)
            self.blocked.add(call)
            self.resources.active_connections.add(self)
            self.on_window_opened(call)
            with Sending():
                sent.wait()
        return not call.is_closed

    def _try_burst(self, call: Call, data: bytes) -> bool:
        """Buffer a chunk of a unary response whose client keeps up. Otherwise return False.

        Several chunks then share a system call. A client that stops reading leaves the burst in
        the connection's backlog, so there are no bursts while many responses are unsent.
        """
        http, output, size = self.http, self._output, len(data)
        if self.blocked or self.is_socket_full or self.is_closed or call.is_closed:
            return False
        if size > min(call.send_window, http.send_window, _BATCH_BYTES + PREFIX_BYTES):
            return False
        if call.requests is not None or self.resources.responses.used > _MAX_BURSTING_BYTES:
            return False
        http.use_send_windows(call, size)
        is_first = not output
        frames.add_data(output, call.stream_id, memoryview(data), http.max_send_frame_bytes)
        call.sent_bytes += size
        self._sent_bytes += size
        self._on_streamed(size, _BURST_BYTES, is_first=is_first)
        return True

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

    def on_window_opened(self, call: Call | None) -> None:
        """Continue sending on the connection, or on a stream that has unsent bytes."""
        if call is None:
            self.resume_sending()
        elif call.unsent and call.send_window > 0 and not call.is_ready:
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
        return (
            has_data and self.http.send_window > 0 and not (self.is_socket_full or self.is_closed)
        )

    def _send_batch(self) -> None:
        """Send one frame of each ready call in turn, until a batch is full."""
        batch_bytes = 0
        while batch_bytes < _BATCH_BYTES and self._can_send():
            queue = self._ready_small or self._ready_large
            call = queue.popleft()
            # A change of SETTINGS can have closed the window since the call was queued.
            if size := self.http.reserve_up_to(call, len(call.unsent)):
                frames.add_data(self._output, call.stream_id, call.unsent[:size], size)
                call.unsent = call.unsent[size:]
                call.sent_bytes += size
                self._sent_bytes += size
                batch_bytes += size + _FRAME_COST_BYTES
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
