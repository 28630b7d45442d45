"""The gevent gRPC layer: interoperability with grpcio, limits, and cleanup."""

from __future__ import annotations

import gc
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager

import gevent
import pytest
from gevent.event import AsyncResult, Event
from gevent.server import StreamServer

from anchor.http2 import frames
from anchor.http2.frames import END_HEADERS, HEADERS, PREFACE, frame
from anchor.http2.grpc_framing import CallFailed, Status, request_headers
from anchor.http2.headers import encode_headers
from anchor.transport.outbox import Outbox
from anchor.transport.outgoing import channel as channels
from anchor.transport.outgoing.channel import Channel, Upload
from anchor.transport.rpc.client import ClientCall, Connector
from anchor.transport.rpc.connection import LIMITS
from anchor.transport.rpc.outbox_sender import OutboxSender
from anchor.transport.rpc.server import MAX_CONNECTIONS, Method, RpcServer, ServerCall
from tests.support.transport.grpc_messages import with_prefix
from tests.support.transport.harness import ResponseIterator, running_network
from tests.support.waiting import run_until
from tests.transport.grpcio import FAIL, MANY, ONE
from tests.transport.rpc.support import LIMIT, echo_methods, soon

GRPCIO = [sys.executable, "-m", "tests.transport.grpcio"]
GREETING = PREFACE + frames.settings({frames.INITIAL_WINDOW_SIZE: 1 << 30})


@contextmanager
def grpcio_server() -> Iterator[tuple[str, Callable[[], None]]]:
    """Run grpcio's echo server. Yield its address and a function that stops it gracefully."""
    with subprocess.Popen(
        [*GRPCIO, "serve"], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as process:
        assert process.stdout is not None
        assert process.stdin is not None
        try:
            yield f"127.0.0.1:{int(process.stdout.readline())}", process.stdin.close
        finally:
            process.kill()


@contextmanager
def running_server(
    methods: dict[str, Method], max_calls: int = 10
) -> Iterator[tuple[str, RpcServer]]:
    """Run an ``RpcServer`` with these methods. Yield its address and the server."""
    server = RpcServer(methods, LIMIT, max_calls)
    server.listen("127.0.0.1:0")
    server.start()
    try:
        yield f"127.0.0.1:{server.port}", server
    finally:
        server.stop(0.0)


def echo_server(max_calls: int = 10) -> AbstractContextManager[tuple[str, RpcServer]]:
    """Run an ``RpcServer`` with the echo methods."""
    return running_server(echo_methods(), max_calls)


@contextmanager
def channel_to(address: str) -> Iterator[Channel]:
    """Yield a channel and close it on exit."""
    channel = Channel(address, LIMIT)
    try:
        yield channel
    finally:
        channel.close()


def open_stream(channel: Channel, *wires: bytes) -> tuple[ResponseIterator, Outbox[bytes]]:
    """Open an echo stream and send these messages."""
    outbox: Outbox[bytes] = Outbox(100, 1 << 20)
    responses = ResponseIterator(channel, MANY, outbox)
    for wire in wires:
        outbox.put(wire)
    return responses, outbox


def test_client_interoperates_with_a_grpcio_server() -> None:
    with grpcio_server() as (address, _), channel_to(address) as channel:
        assert channel.call(ONE, b"\0x", 5) == b"one \0x"
        responses, outbox = open_stream(channel, b"a", b"b" * 100_000)
        outbox.close()
        assert list(responses) == [b"many a", b"many " + b"b" * 100_000]
        with pytest.raises(CallFailed, match="not löw enough") as failed:
            channel.call(FAIL, b"", 5)
        assert failed.value.status is Status.FAILED_PRECONDITION


def test_server_interoperates_with_a_grpcio_client() -> None:
    with echo_server() as (address, _):
        command = [*GRPCIO, "call", address]
        run = subprocess.run(command, capture_output=True, text=True, check=True, timeout=60)
        assert run.stdout.splitlines() == [
            "b'one x'",
            "b'bbb'",
            "FAILED_PRECONDITION not löw enough",
            "UNIMPLEMENTED Method not found!",
        ]


def test_waiting_for_a_response_does_not_block_other_greenlets() -> None:
    ready = Event()

    def respond_late(call: ServerCall) -> None:
        for wire in call.messages():
            ready.wait()
            call.respond(wire)

    methods = {ONE: Method(respond_late, blocks=True)}
    with running_server(methods) as (address, _), channel_to(address) as channel:
        gevent.spawn_later(0.01, ready.set)
        assert channel.call(ONE, b"x", 5) == b"x"


def test_stream_messages_stay_in_order() -> None:
    with echo_server() as (address, _), channel_to(address) as channel:
        outbox: Outbox[bytes] = Outbox(20_000, 1 << 30)
        responses = ResponseIterator(channel, MANY, outbox)
        for number in range(10_000):
            outbox.put(b"%d" % number)
            if number % 100 == 0:
                gevent.sleep(0)
        outbox.close()
        assert [int(respond.split()[1]) for respond in responses] == list(range(10_000))


def test_calls_beyond_the_limit_are_rejected_until_one_ends() -> None:
    with echo_server(max_calls=2) as (address, _), channel_to(address) as channel:
        first, outbox = open_stream(channel, b"a")
        second, _ = open_stream(channel, b"b")
        assert (next(first), next(second)) == (b"many a", b"many b")
        with pytest.raises(CallFailed) as failed:
            channel.call(ONE, b"x", 5)
        assert failed.value.status is Status.RESOURCE_EXHAUSTED
        outbox.close()
        assert list(first) == []
        with gevent.Timeout(5):
            while True:
                try:
                    assert channel.call(ONE, b"x", 5) == b"one x"
                    break
                except CallFailed:
                    gevent.sleep(0.01)  # the end of the stream is in flight


def test_closing_a_channel_cancels_current_and_later_calls() -> None:
    with echo_server() as (address, _), channel_to(address) as channel:
        responses, _ = open_stream(channel, b"a")
        assert next(responses) == b"many a"
        channel.close()
        with pytest.raises(CallFailed) as failed:
            next(responses)
        assert failed.value.is_cancelled
        with pytest.raises(CallFailed):
            channel.call(ONE, b"x", 5)


def test_stop_ends_streams_kills_handlers_and_frees_the_port() -> None:
    with echo_server() as (address, server), channel_to(address) as channel:
        responses, _ = open_stream(channel, b"a")
        assert next(responses) == b"many a"
        (greenlet,) = server._handler_greenlets.greenlets
        server.stop(0.05)
        with pytest.raises(CallFailed) as failed:
            next(responses)
        assert failed.value.is_connection_error
        assert greenlet.dead
        host, _, port = address.rpartition(":")
        socket.create_server((host, int(port))).close()


def test_finished_calls_are_freed() -> None:
    """Unary calls must not even need the cycle collector."""
    # Closing is asynchronous, so the calls of the previous test may not have ended yet.
    earlier = live_calls()
    with echo_server() as (address, server), channel_to(address) as channel:
        gc.collect()
        gc.disable()
        try:
            for number in range(1_000):
                assert channel.call(ONE, b"%d" % number, 5)
            soon(lambda: not server._calls and not server._handler_greenlets.greenlets)
            assert len(live_calls() - earlier) <= 1
        finally:
            gc.enable()
        for _ in range(100):
            responses, outbox = open_stream(channel, b"a")
            outbox.close()
            assert list(responses) == [b"many a"]
        soon(lambda: not server._calls and not server._handler_greenlets.greenlets)
        gc.collect()
        assert len(live_calls() - earlier) <= 2
        assert [len(connection.http.streams) for connection in server._connections] == [0]


def live_calls() -> set[object]:
    """Return all client and server call objects."""
    return {o for o in gc.get_objects() if isinstance(o, ServerCall | ClientCall)}


def silent_call(channel: Channel, path: str) -> tuple[Outbox[bytes], ResponseIterator]:
    """Open a call that sends no message yet."""
    outbox: Outbox[bytes] = Outbox(10, 1 << 20)
    return outbox, ResponseIterator(channel, path, outbox)


def status_of(responses: ResponseIterator) -> Status:
    """Wait for a stream to fail and return its status."""
    with pytest.raises(CallFailed) as failed:
        list(responses)
    return failed.value.status


@pytest.mark.parametrize("path", [ONE, MANY])
def test_call_without_a_message_times_out(path: str) -> None:
    with echo_server() as (address, server), channel_to(address) as channel:
        _, responses = silent_call(channel, path)
        soon(lambda: server._calls)
        now = time.monotonic()
        server.check(now, first_message_seconds=60)
        assert len(server._calls) == 1
        server.check(now + 61, first_message_seconds=60)
        assert status_of(responses) is Status.DEADLINE_EXCEEDED
        soon(lambda: not server._calls and not server._handler_greenlets.greenlets)


def test_call_with_a_partial_message_times_out() -> None:
    """Otherwise a few bytes could occupy all call slots forever."""
    with echo_server() as (address, server):
        connection = Connector(address, LIMIT)
        ended: AsyncResult[CallFailed | None] = AsyncResult()
        call = ClientCall(connection, ONE, lambda _: None, ended.set)
        soon(lambda: call.is_writable)
        call._unsent.append(memoryview(b"\0\0"))
        call._send_buffered()
        soon(lambda: any(each._consumed_bytes for each in server._calls))
        server.check(time.monotonic() + 61, first_message_seconds=60)
        failure = ended.get(timeout=60)
        assert failure is not None
        assert failure.status is Status.DEADLINE_EXCEEDED
        connection.close()


def test_old_silent_calls_are_evicted_for_new_ones() -> None:
    with echo_server(max_calls=8) as (address, server), channel_to(address) as channel:
        ends = [gevent.spawn(status_of, silent_call(channel, MANY)[1]) for _ in range(6)]
        soon(lambda: len(server._calls) == 6)
        assert channel.call(ONE, b"x", 5) == b"one x"
        soon(lambda: len(server._calls) == 6)
        for call in server._calls:
            call.started_at -= 60
        for _ in range(5):
            assert channel.call(ONE, b"x", 5) == b"one x"
        soon(lambda: len(server._calls) == 1)
        gevent.wait(ends, count=5)
        assert [end.value for end in ends].count(Status.RESOURCE_EXHAUSTED) == 5
        assert channel.call(ONE, b"x", 5) == b"one x"
        soon(lambda: len(server._calls) == 1)
    gevent.wait(ends)


def test_half_closed_call_without_a_message_is_rejected() -> None:
    with running_network("b") as net, channel_to(net.members["b"].address) as channel:
        outbox, responses = silent_call(channel, channels.IDENTIFY)
        outbox.close()
        assert status_of(responses) is Status.INVALID_ARGUMENT


def test_closing_call_is_reset_if_the_client_does_not_read() -> None:
    calls: list[ServerCall] = []
    outbox: Outbox[bytes] = Outbox(1000, 1 << 30)

    def flood(call: ServerCall) -> None:
        calls.append(call)
        OutboxSender(call, outbox, bytes, call.finish)
        for _ in range(100):
            outbox.put(b"x" * 100_000)

    with running_server({MANY: Method(flood)}) as (address, server):
        connection = Connector(address, 100_000)
        reading = Event()
        ended: AsyncResult[CallFailed | None] = AsyncResult()

        def read_late(_: bytes) -> None:
            reading.wait()

        ClientCall(connection, MANY, read_late, ended.set)
        soon(lambda: calls and calls[0]._unsent)  # the window is full
        outbox.close(discard=True)
        calls[0].mark_closing()
        server.check(time.monotonic() + 1, first_message_seconds=60)
        assert len(server._calls) == 1
        server.check(time.monotonic() + 60, first_message_seconds=600)
        assert not server._calls
        assert calls[0].is_cancelled
        reading.set()
        assert ended.get(timeout=60) is not None
        connection.close()


def test_connection_closed_with_a_backlog_stops_its_writer() -> None:

    def flood(call: ServerCall) -> None:
        for _ in range(4):
            call.send(b"x" * 1_000_000)

    with running_server({MANY: Method(flood)}) as (address, server):
        host, _, port = address.rpartition(":")
        block = encode_headers(request_headers(MANY, address, None))
        request = frames.window_update(0, 1 << 30) + frame(HEADERS, END_HEADERS, 1, block)
        with socket.create_connection((host, int(port))) as silent:
            silent.sendall(GREETING + request)
            soon(lambda: any(connection.backlog for connection in server._connections))
            (connection,) = server._connections
        soon(lambda: not server._connections)
        assert connection._backlog_writer is not None
        assert connection._backlog_writer.dead


def test_upload_raises_the_error_of_its_request_iterator() -> None:

    def failing() -> Iterator[bytes]:
        yield b"x"
        raise OSError("the disk is gone")

    with echo_server() as (address, server), channel_to(address) as channel:
        with pytest.raises(OSError, match="the disk is gone"):
            Upload(channel, MANY, failing()).result()
        soon(lambda: not server._calls)


def test_windows_are_replenished_across_many_calls() -> None:
    with echo_server() as (address, _), channel_to(address) as channel:
        large = b"x" * (LIMIT - 10)
        for _ in range(10):
            assert channel.call(ONE, large, 5) == b"one " + large
        for _ in range(3):
            wire = b"x" * 50_000
            assert all(channel.call(ONE, wire, 5) == b"one " + wire for _ in range(200))


def test_oversized_request_and_response_are_rejected() -> None:
    with echo_server() as (address, server), channel_to(address) as channel:
        for size in (LIMIT + 1, LIMIT - 3):
            with pytest.raises(CallFailed, match="bytes") as failed:
                channel.call(ONE, b"x" * size, 5)
            assert failed.value.status is Status.RESOURCE_EXHAUSTED
        soon(lambda: not server._handler_greenlets.greenlets)
        assert channel.call(ONE, b"x", 5) == b"one x"


def test_deadline_fails_the_call_and_cancels_it_on_the_server() -> None:
    cancelled = Event()

    def never(call: ServerCall) -> None:
        assert call.seconds_left is not None
        assert 0 < call.seconds_left <= 0.1
        call.on_cancelled = cancelled.set

    with running_server({ONE: Method(never)}) as (address, _), channel_to(address) as channel:
        with pytest.raises(CallFailed) as failed:
            channel.call(ONE, b"x", 0.1)
        assert failed.value.is_timeout
        assert cancelled.wait(60)


def test_next_call_reconnects_after_a_broken_connection() -> None:
    with echo_server() as (address, server), channel_to(address) as channel:
        responses, _ = open_stream(channel, b"a")
        assert next(responses) == b"many a"
        for connection in server._connections:
            connection._socket.shutdown(socket.SHUT_RDWR)
        with pytest.raises(CallFailed) as failed:
            next(responses)
        assert failed.value.status is Status.UNAVAILABLE
        assert channel.call(ONE, b"x", 5) == b"one x"


def test_calls_in_progress_finish_after_goaway() -> None:
    with grpcio_server() as (address, stop), channel_to(address) as channel:
        responses, outbox = open_stream(channel, b"a")
        assert next(responses) == b"many a"
        (connection,) = channel._connections
        stop()
        run_until(lambda: not connection.accepts_calls)  # the GOAWAY is in flight
        outbox.put(b"b")
        assert next(responses) == b"many b"
        outbox.close()
        assert list(responses) == []
        with pytest.raises(CallFailed, match="refused"):
            channel.call(ONE, b"x", 5)


def test_goaway_fails_only_streams_after_its_last_stream_id() -> None:
    """New calls use a new connection, and the old one closes after its last call."""
    with echo_server() as (address, server), channel_to(address) as channel:
        started, outbox = open_stream(channel, b"a")
        assert next(started) == b"many a"
        (connection,) = server._connections
        connection.http.send_goaway()  # flushed only after the next call has been sent
        late, _ = open_stream(channel)
        with pytest.raises(CallFailed, match="stopping") as failed:
            next(late)
        assert failed.value.status is Status.UNAVAILABLE
        assert channel.call(ONE, b"x", 5) == b"one x"
        assert len(server._connections) == 2
        outbox.put(b"c")
        outbox.close()
        assert list(started) == [b"many c"]
        run_until(lambda: not connection.is_open)  # the client closes it


def test_refused_connection_and_unknown_host_have_short_errors() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    with channel_to(f"127.0.0.1:{port}") as channel:
        with pytest.raises(CallFailed, match=r"^connection refused$") as failed:
            channel.call(ONE, b"x", 5)
        assert failed.value.status is Status.UNAVAILABLE
    unknown_host = pytest.raises(CallFailed, match=r"'no-such-host\.invalid' has no address")
    with channel_to("no-such-host.invalid:1") as channel, unknown_host:
        channel.call(ONE, b"x", 5)


def test_confusing_the_http_and_peer_ports_gives_a_hint_on_both_sides() -> None:

    def respond(sock: socket.socket, _address: object) -> None:
        sock.recv(1000)
        sock.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")

    web = StreamServer(("127.0.0.1", 0), respond)
    web.start()
    wrong_port = pytest.raises(CallFailed, match="is that an HTTP port")
    with channel_to(f"127.0.0.1:{web.server_port}") as channel, wrong_port:
        channel.call(ONE, b"x", 5)
    web.stop()
    with echo_server() as (address, _):
        host, _, port = address.rpartition(":")
        with socket.create_connection((host, int(port)), timeout=60) as browser:
            browser.sendall(b"GET /status HTTP/1.1\r\nHost: x\r\n\r\n")
            assert browser.makefile("rb").read().endswith(b"served at the --http-port.\n")


def test_oldest_idle_connection_is_evicted_at_the_limit() -> None:
    with echo_server() as (address, server), channel_to(address) as channel:
        responses, _ = open_stream(channel, b"a")
        assert next(responses) == b"many a"
        host, _, port = address.rpartition(":")
        silent = [socket.create_connection((host, int(port)), timeout=60) for _ in range(100)]
        soon(lambda: len(server._connections) == MAX_CONNECTIONS)
        with channel_to(address) as another:
            assert another.call(ONE, b"x", 5) == b"one x"
        assert silent[0].makefile("rb").read() == b""  # it was closed
        for sock in silent:
            sock.close()
        soon(lambda: len(server._connections) == 1)
        assert not responses._responses.qsize()  # the stream is still open


def test_connections_with_only_silent_calls_are_evicted_too() -> None:
    with echo_server(max_calls=2 * MAX_CONNECTIONS) as (address, server):
        idle_clients = [Connector(address, LIMIT) for _ in range(MAX_CONNECTIONS)]
        for idle_client in idle_clients:
            ClientCall(idle_client, ONE, lambda _: None, lambda _: None)
        soon(lambda: len(server._calls) == MAX_CONNECTIONS)
        with channel_to(address) as channel:
            assert channel.call(ONE, b"x", 5) == b"one x"
        for idle_client in idle_clients:
            idle_client.close()


def test_connection_accepted_just_before_stop_is_closed() -> None:
    with echo_server() as (_, server):
        ours, theirs = socket.socketpair()
        with ours, theirs, gevent.Timeout(5):
            server._listener.do_handle(ours, ("127.0.0.1", 1))  # Its greenlet has yet to run.
            server.stop(0.0)
            assert theirs.recv(1) == b""


def test_server_stops_reading_from_a_client_that_does_not_read(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Otherwise a PING flood would fill memory with acknowledgements."""
    monkeypatch.setattr("anchor.transport.rpc.connection._PAUSE_READING_BYTES", 100_000)
    with echo_server() as (address, server), socket.socket() as flooding:
        flooding.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        host, _, port = address.rpartition(":")
        flooding.connect((host, int(port)))
        ping = b"\0\0\x08\6\0\0\0\0\0" + bytes(8)
        flood = gevent.spawn(flooding.sendall, GREETING + ping * 600_000)
        soon(lambda: any(len(each.backlog) > 100_000 for each in server._connections))
        flood.join(timeout=0.3)  # the flood must stall
        (flooded,) = server._connections
        assert len(flooded.backlog) < 200_000
        received_bytes = 0
        with gevent.Timeout(60):  # The server reads again once the client does.
            while received_bytes < 600_000 * len(ping):
                received_bytes += len(flooding.recv(1 << 20))
        flood.get()


def test_an_error_while_reading_closes_the_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise the peer would wait for a connection that no longer reads."""
    monkeypatch.setattr(RpcServer, "_accept", lambda *_: 1 / 0)
    monkeypatch.setattr(gevent.get_hub(), "exception_stream", None)
    with (
        echo_server() as (address, _),
        channel_to(address) as channel,
        pytest.raises(CallFailed, match=r"socket closed|connection reset"),
    ):
        channel.call(ONE, b"x", 30)


def test_cancelled_call_gets_no_more_messages() -> None:
    """Not even those from the frame whose first message caused the cancellation."""

    def send_burst(call: ServerCall) -> None:
        call.send_response_headers()
        # Other servers may send several messages in one frame.
        call._unsent.append(memoryview(3 * with_prefix(b"x")))
        call._send_buffered()

    received: list[bytes] = []
    ends: list[CallFailed | None] = []

    def on_message(message: bytes) -> None:
        received.append(message)
        call.cancel()

    with running_server({MANY: Method(send_burst)}) as (address, _):
        connection = Connector(address, LIMIT)
        call = ClientCall(connection, MANY, on_message, ends.append)
        soon(lambda: ends)
        assert len(received) == len(ends) == 1
        connection.close()


def test_streams_beyond_the_limit_are_refused_and_a_burst_closes_the_connection() -> None:
    """A burst of new streams in one read indicates a rapid-reset flood."""
    with echo_server(max_calls=1000) as (_, server):
        with socket.create_connection(("127.0.0.1", server.port), timeout=60) as sock:
            block = encode_headers(request_headers(MANY, "host:1", None))
            requests = [frame(HEADERS, END_HEADERS, 2 * i + 1, block) for i in range(1000)]
            sock.sendall(GREETING + b"".join(requests[: LIMITS.max_streams]))
            soon(lambda: len(server._calls) == LIMITS.max_streams)
            sock.sendall(b"".join(requests[LIMITS.max_streams :][:100]))
            received = sock.makefile("rb").read()
        assert frames.rst_stream(2 * LIMITS.max_streams + 1, frames.REFUSED_STREAM) in received
        assert received.endswith(frames.ENHANCE_YOUR_CALM.to_bytes(4))
