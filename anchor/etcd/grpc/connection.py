"""One client: its frames, and the calls that they are about (RFC 9113).

What a client may cost
======================

- :mod:`.intake` bounds the memory of its requests, and :mod:`.responses` that of its responses.
- While the socket is full, its calls wait before they send more. If it provokes more than
  :data:`_PATIENT_BYTES` of control frames meanwhile, the node stops reading from it.
- It may have about :data:`MAX_STREAMS` unary calls at once, including those it has cancelled.
  Streaming calls raise that limit, because they would occupy their streams indefinitely. Further
  calls are refused, and a client that keeps sending them is disconnected.

Frames are heard on the hub, so nothing here may wait but what says so.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from time import perf_counter
from typing import TYPE_CHECKING, ClassVar

from gevent import get_hub
from gevent.event import Event

from anchor.etcd.errors import Code
from anchor.etcd.grpc import frames
from anchor.etcd.grpc.call import MAX_REQUEST_BYTES, NEVER, Call
from anchor.etcd.grpc.flow_control import HALF_WINDOW, TOO_LARGE, ReceiveFlowControl
from anchor.etcd.grpc.frames import DEFAULT_WINDOW, FRAME_BYTES, HEAD, MAX_STREAMS
from anchor.etcd.grpc.headers import HeaderReader
from anchor.etcd.grpc.response_memory import ResponseMemory
from anchor.system.yielding import MIN_SLEEP_SECONDS, YIELD_INTERVAL_SECONDS
from anchor.transport.rpc import http2
from anchor.transport.rpc.http2 import ProtocolError
from anchor.transport.rpc.status import CallFailed

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.etcd.grpc.server import GrpcServer
    from anchor.etcd.grpc.socket_protocol import ClientSocket

_log = logging.getLogger("anchor.etcd")

_READ = 1  # of the loop's events
_RECEIVE_BYTES = 64 << 10
# A client that does not read is not heard either, beyond so much that it has not read.
_PATIENT_BYTES = 256 << 10
_MIN_UNARY_STREAMS = MAX_STREAMS * 9 // 10
_UNCOUNTED_BYTES = 1 << 10  # a request of this size takes less memory than its call
_MAX_HEADER_BYTES = 16 << 10
_MAX_HEADER_FRAMES = 8
_MAX_REFUSALS = 1_000
_LARGEST_NUMBER = 2**31 - 1
STREAM_CLOSED = 5
_SECOND_REQUEST = "more than one request in a call that takes one"


class Connection(ReceiveFlowControl):
    """Hears and tells one client. ``converse`` is its whole life."""

    def __init__(self, server: GrpcServer, client: ClientSocket) -> None:
        super().__init__(client, server.resources)
        self.running_calls = 0  # calls that somebody does, also if their client has given up
        self.responses = ResponseMemory(server.resources)
        self._max_streams = MAX_STREAMS
        self._streaming_calls = 0
        self._server = server
        self._headers = HeaderReader()
        self._preface = http2.PREFACE  # what of it has not come yet
        self._rest = b""
        self._block: list[bytes] = []  # of headers that go on in the next frame
        self._block_of = (0, 0)  # their stream and flags
        self._newest = 0
        self._refusals = 0
        self._is_greeted = False
        self._is_leaving = False  # one side has said goodbye
        self._ended = Event()
        self._first_room = DEFAULT_WINDOW  # so much may be sent on a new stream
        loop = get_hub().loop
        self._readable = loop.io(client.socket.fileno(), _READ)
        self._next_turn = loop.timer(MIN_SLEEP_SECONDS)

    # ----------------------------------------------------------------- its life

    def serve(self, heard: bytes) -> None:
        """Serve it until it ends; ``heard`` has come already."""
        get_hub().loop.run_callback(self._begin, heard)
        try:
            self._ended.wait()
        finally:
            self.close()
            self._readable.close()
            self._next_turn.close()

    def _begin(self, heard: bytes) -> None:
        if not self.is_closed:
            self._readable.start(self._on_readable)
            self._hear(heard)

    def close(self, code: int = http2.NO_ERROR) -> None:
        """End it now, whatever is under way. Idempotent, and never waits."""
        if self.is_closed:
            return
        self.is_closed = True
        self.said.append(frames.goodbye(self._newest, code))
        if not self.is_socket_full:
            with suppress(OSError):
                self.client.socket.send(b"".join(self.said))
        self.said = []
        self._readable.stop()
        self._next_turn.stop()
        for call in list(self.calls.values()):
            self.close_call(call)
        self._ended.set()

    def send_goaway(self) -> None:
        """Take no more calls; it ends with the last of those under way."""
        if not (self._is_leaving or self.is_closed):
            self._is_leaving = True
            self.say(frames.goodbye(self._newest, http2.NO_ERROR))

    def on_flushed(self) -> None:
        """Rest, if no call is under way: not before, or a stop would not wait for answers."""
        if not self.calls:
            self.client.mark_idle()
            if self._is_leaving:
                self.close()

    def on_socket_drained(self) -> None:
        """Hear it again."""
        self._next_turn.start(self._hear_on)
        self.on_flushed()

    @property
    def now(self) -> float:
        """The door's clock."""
        return self._server.now

    def close_call(self, call: Call) -> None:
        """Have nothing more to do with it."""
        call.is_closed = True
        self.calls.pop(call.stream_id, None)
        if call.assembler is not None:
            call.assembler = None
            self.cancel_admission(call)
        if call.is_running:
            self.responses.cancel(call)
        elif call.held_bytes or call.reserved_bytes:
            self.release_request(call)
        if call.sent is not None:
            self.stop_sending(call)
        if call.requests is not None and self._server.kill_stream(call):
            self._streaming_calls -= 1
        if not (self.calls or self.said or self.is_socket_full):
            self.on_flushed()

    # ----------------------------------------------------------------- hearing

    def _has_much_to_read(self) -> bool:
        return self.is_socket_full and sum(map(len, self.said)) > _PATIENT_BYTES

    def _hear_on(self) -> None:
        """Hear the rest of what has come, then what comes."""
        if not self._has_much_to_read():
            self._readable.start(self._on_readable)
            self._hear_frames(b"")

    def _on_readable(self) -> None:
        if self._has_much_to_read():
            self._readable.stop()  # until it has caught up
            return
        try:
            heard = self.client.socket.recv(_RECEIVE_BYTES)
        except BlockingIOError:
            return
        except OSError:
            heard = b""
        self._hear(heard)

    def _hear(self, heard: bytes) -> None:
        if heard:
            self._hear_frames(heard)
        else:
            self.close()

    def _hear_frames(self, heard: bytes) -> None:
        self._is_receiving = True
        try:
            self._take(heard)
        except ProtocolError as error:
            self._end_badly(error.code)
        except Exception:  # noqa: BLE001 - one client harms no other
            _log.exception("failed to hear a client of etcd's API")
            self._end_badly(http2.INTERNAL_ERROR)
        self._is_receiving = False
        if self.said:
            self.client.flush_soon(self)

    def _end_badly(self, code: int) -> None:
        self._is_receiving = False
        self.close(code)

    def _take(self, heard: bytes) -> None:
        if self._preface:
            heard = self._without_preface(heard)
        if self._rest:
            heard = self._rest + heard
        at, end = 0, len(heard)
        turn_ends = perf_counter() + YIELD_INTERVAL_SECONDS
        while end - at >= 9:
            high, low, kind, flags, number = HEAD.unpack_from(heard, at)
            start = at + 9
            after = start + (high << 8 | low)
            if after - start > FRAME_BYTES:
                raise ProtocolError(http2.FRAME_SIZE_ERROR, "a frame that is too large")
            if after > end:
                break
            at = after
            if self._block and kind != http2.CONTINUATION:
                raise ProtocolError(http2.PROTOCOL_ERROR, "headers that were cut off")
            if not self._is_greeted and kind != http2.SETTINGS:
                raise ProtocolError(http2.PROTOCOL_ERROR, "it did not begin with its settings")
            hearer = self._hearers.get(kind)
            if hearer is not None:  # §4.1: what nobody knows is ignored
                hearer(self, flags, number & _LARGEST_NUMBER, heard[start:after])
                if self.is_closed or perf_counter() > turn_ends:
                    self._let_others_speak()
                    break
        self._rest = heard[at:]

    def _let_others_speak(self) -> None:
        """Hear it again after them: what it asks takes long."""
        if not self.is_closed:
            self._readable.stop()
            self._next_turn.start(self._hear_on)

    def _without_preface(self, heard: bytes) -> bytes:
        due = self._preface[: len(heard)]
        if not heard.startswith(due):
            raise ProtocolError(http2.PROTOCOL_ERROR, "it does not speak HTTP/2")
        self._preface = self._preface[len(due) :]
        return heard[len(due) :]

    def _hear_data(self, flags: int, number: int, content: bytes) -> None:
        size = len(content)
        self.allowed -= size
        self.received_bytes += size
        if self.allowed < HALF_WINDOW:
            self.refill_window()
        call = self.calls.get(number)
        if call is None:
            self._check_has_begun(number)  # then it was under way when the stream ended
        elif call.remote_ended:
            raise ProtocolError(STREAM_CLOSED, "data after the end")
        else:
            call.receive_window -= size
            if call.receive_window < self.min_window:
                raise ProtocolError(http2.FLOW_CONTROL_ERROR, "more data than there was room for")
            if (
                flags == http2.END_STREAM
                and call.assembler is None
                and call.requests is None
                and size >= 5
                and int.from_bytes(content[:5], "big") == size - 5
            ):  # a whole call, and not compressed: as nearly all come
                call.remote_ended = True
                call.message_deadline = NEVER
                if size <= _UNCOUNTED_BYTES:
                    self._server.dispatch(self, call, content[5:])
                elif self.accept_bytes(call, size):
                    self.submit(call, content[5:])
            else:
                self._gather(call, flags, content)

    def _gather(self, call: Call, flags: int, content: bytes) -> None:
        """Take a part of a message, or several messages."""
        content = http2.without_padding(flags, content)
        if content and call.message is not None:
            self.finish(call, Code.INTERNAL, _SECOND_REQUEST)
            return
        if not self.accept_bytes(call, len(content)):
            return
        try:
            messages = call.feed(content)
        except CallFailed as failure:
            text = str(failure)
            self.finish(call, failure.status, text)
            return
        for message in messages:
            self._hear_message(call, message)
        if not call.is_closed:
            self.expect_more(call)
        if flags & http2.END_STREAM and not call.is_closed:
            self._hear_end(call)

    def _hear_message(self, call: Call, message: bytes) -> None:
        if len(message) > MAX_REQUEST_BYTES:
            self.finish(call, Code.INVALID_ARGUMENT, TOO_LARGE)
        elif call.requests is not None:
            call.requests.add(message)
        elif call.message is not None:
            self.finish(call, Code.INTERNAL, _SECOND_REQUEST)
        else:
            call.message = message

    def _hear_end(self, call: Call) -> None:
        call.remote_ended = True
        if call.requests is not None:
            call.requests.end()
        elif call.message is None:
            self.finish(call, Code.INTERNAL, "a call without a request")
        else:
            message, call.message = call.message, None
            call.message_deadline = NEVER
            self.submit(call, message)

    def execute(self, call: Call, message: bytes) -> None:
        """Start the handler of a unary call. This must run on the hub."""
        self._server.dispatch(self, call, message)

    # ----------------------------------------------------------------- calls that begin

    def _hear_headers(self, flags: int, number: int, content: bytes) -> None:
        if flags & (http2.PADDED | http2.HAS_PRIORITY):
            content = http2.without_padding(flags, content)
            if flags & http2.HAS_PRIORITY:
                self._hear_priority(flags, number, content[:5])
                content = content[5:]
        if flags & http2.END_HEADERS:
            self._hear_block(number, flags, content)
        else:
            self._block_of = number, flags
            self._block.append(content)

    def _hear_more_headers(self, flags: int, number: int, content: bytes) -> None:
        """§6.10: a block of headers may need several frames, with no other between them."""
        if not self._block or number != self._block_of[0]:
            raise ProtocolError(http2.PROTOCOL_ERROR, "headers that go on without a beginning")
        self._block.append(content)
        if len(self._block) > _MAX_HEADER_FRAMES:
            raise ProtocolError(http2.ENHANCE_YOUR_CALM, "headers without an end")
        if flags & http2.END_HEADERS:
            block, self._block = b"".join(self._block), []
            self._hear_block(*self._block_of, block)

    def _hear_block(self, number: int, flags: int, block: bytes) -> None:
        if len(block) > _MAX_HEADER_BYTES:  # to read them would take long
            raise ProtocolError(http2.ENHANCE_YOUR_CALM, "headers that are too large")
        if number <= self._newest:
            self._hear_trailers(number, flags, block)
            return
        head, timeout_seconds = self._headers.read(block)
        if not number % 2:
            raise ProtocolError(http2.PROTOCOL_ERROR, f"stream {number} is not its to begin")
        if self._is_leaving:
            return  # it was told so, and calls somebody else
        self._newest = number
        if len(self.calls) >= self._max_streams or self.running_calls >= self._max_streams:
            self._refuse(number, http2.REFUSED_STREAM)
            return
        if head.is_malformed:
            self._refuse(number, http2.PROTOCOL_ERROR)
            return
        call = self._server.start_call(self, number, head, timeout_seconds, self._first_room)
        if call is not None and flags & http2.END_STREAM:
            self._hear_end(call)

    def _refuse(self, number: int, code: int) -> None:
        self._refusals += 1
        if self._refusals > _MAX_REFUSALS:
            raise ProtocolError(http2.ENHANCE_YOUR_CALM, "calls that are refused, again and again")
        self.say(frames.reset(number, code))

    def add_call(self, call: Call) -> None:
        """A call has begun."""
        self.client.mark_busy()
        self.calls[call.stream_id] = call
        call.receive_window = self.stream_window
        if call.handler.is_streaming:
            self.open_window(call, frames.STREAM_WINDOW)
        if self._refusals:  # who mostly behaves may be refused now and then, for years
            self._refusals -= 1

    def add_streaming_call(self) -> None:
        """Count a streaming call, and raise the stream limit if few streams would remain."""
        self._streaming_calls += 1
        if self._max_streams - self._streaming_calls < _MIN_UNARY_STREAMS:
            self._max_streams = self._streaming_calls + MAX_STREAMS
            self.say(frames.stream_limit(self._max_streams))

    def _hear_trailers(self, number: int, flags: int, block: bytes) -> None:
        """§8.1: after the last data. They say nothing to us, but change what later blocks mean."""
        is_request = any(name[:1] == b":" for name, _ in self._headers.fields(block))
        call = self.calls.get(number)
        if call is not None and call.remote_ended:
            raise ProtocolError(STREAM_CLOSED, "headers after the end")
        if is_request or not number % 2 or (call is not None and not flags & http2.END_STREAM):
            raise ProtocolError(http2.PROTOCOL_ERROR, "headers of a stream that has begun")
        if call is not None:
            self._hear_end(call)

    # ----------------------------------------------------------------- all other frames

    def _check_has_begun(self, number: int) -> None:
        if (number > self._newest and not self._is_leaving) or not number % 2:
            raise ProtocolError(http2.PROTOCOL_ERROR, f"stream {number} never began")

    def _hear_priority(self, _flags: int, number: int, content: bytes) -> None:
        """§5.3.2: it is advice, and out of date."""
        if len(content) != 5:
            raise ProtocolError(http2.FRAME_SIZE_ERROR, "a priority of another size than five")
        if not number or int.from_bytes(content[:4], "big") & _LARGEST_NUMBER == number:
            raise ProtocolError(http2.PROTOCOL_ERROR, "a stream that depends on itself")

    def _hear_reset(self, _flags: int, number: int, content: bytes) -> None:
        http2.number_of(content)
        self._check_has_begun(number)
        call = self.calls.get(number)
        if call is not None:
            self.close_call(call)

    def _hear_settings(self, flags: int, number: int, content: bytes) -> None:
        self._is_greeted = True
        if number:
            raise ProtocolError(http2.PROTOCOL_ERROR, "settings of a stream")
        if len(content) % 6 or (flags & http2.ACK and content):
            raise ProtocolError(http2.FRAME_SIZE_ERROR, "settings that are none")
        if flags & http2.ACK:
            return
        for setting, wanted in http2.settings_in(content):
            if setting == http2.WINDOW:
                self._set_first_room(wanted)
        self.say(frames.frame(http2.SETTINGS, http2.ACK, 0))
        for call in list(self.blocked):
            self.window_opened(call)

    def _set_first_room(self, wanted: int) -> None:
        """§6.9.2: it holds for streams that have begun, too, and may leave them less than none."""
        for call in self.calls.values():
            call.send_window += wanted - self._first_room
        self._first_room = wanted

    def _hear_push(self, _flags: int, _number: int, _content: bytes) -> None:
        raise ProtocolError(http2.PROTOCOL_ERROR, "a client that pushes")

    def _hear_ping(self, flags: int, number: int, content: bytes) -> None:
        if number:
            raise ProtocolError(http2.PROTOCOL_ERROR, "a ping of a stream")
        if len(content) != 8:
            raise ProtocolError(http2.FRAME_SIZE_ERROR, "a ping of another size than eight")
        if not flags & http2.ACK:
            self.say(frames.frame(http2.PING, http2.ACK, 0, content))

    def _hear_goodbye(self, _flags: int, number: int, _content: bytes) -> None:
        if number:
            raise ProtocolError(http2.PROTOCOL_ERROR, "a goodbye of a stream")
        self.send_goaway()

    def _hear_room(self, _flags: int, number: int, content: bytes) -> None:
        more = http2.number_of(content)
        code = http2.FLOW_CONTROL_ERROR if more else http2.PROTOCOL_ERROR
        if not number:
            self.room += more
            if not more or self.room > _LARGEST_NUMBER:
                raise ProtocolError(code, "a window that makes no sense")
            self.resume_sending()
            return
        self._check_has_begun(number)
        call = self.calls.get(number)
        if call is None:
            return
        call.send_window += more
        if not more or call.send_window > _LARGEST_NUMBER:
            self.say(frames.reset(number, code))
            self.close_call(call)
        else:
            self.window_opened(call)

    _hearers: ClassVar[dict[int, Callable[[Connection, int, int, bytes], None]]] = {
        http2.DATA: _hear_data,
        http2.HEADERS: _hear_headers,
        http2.CONTINUATION: _hear_more_headers,
        http2.PRIORITY: _hear_priority,
        http2.RST_STREAM: _hear_reset,
        http2.SETTINGS: _hear_settings,
        http2.PUSH_PROMISE: _hear_push,
        http2.PING: _hear_ping,
        http2.GOAWAY: _hear_goodbye,
        http2.WINDOW_UPDATE: _hear_room,
    }
