"""The gevent gRPC layer: interoperability with grpcio, limits, and cleanup."""

from __future__ import annotations

import gc
import socket
import subprocess
import sys
import time
from contextlib import contextmanager
from typing import TYPE_CHECKING

import gevent
import pytest
from gevent.event import AsyncResult, Event
from gevent.server import StreamServer

from anchor.transport.outbox import Outbox
from anchor.transport.outgoing import channel as channels
from anchor.transport.outgoing.channel import Channel
from anchor.transport.rpc import (
    CallFailed,
    ClientCall,
    Connector,
    Method,
    OutboxSender,
    RpcServer,
    ServerCall,
    Status,
)
from anchor.transport.rpc.call import Call
from anchor.transport.rpc.framing import request_headers, with_prefix
from anchor.transport.rpc.http2 import Http2
from anchor.transport.rpc.server import MAX_CONNECTIONS
from tests.transport.grpcio import FAIL, MANY, ONE
from tests.transport.harness import ResponseIterator, running_network

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from contextlib import AbstractContextManager

GRPCIO = [sys.executable, "-m", "tests.transport.grpcio"]
LIMIT = 4 << 20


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
def server_of(methods: dict[str, Method], max_calls: int = 10) -> Iterator[tuple[str, RpcServer]]:
    """Run an ``RpcServer`` with these methods. Yield its address and the server."""
    server = RpcServer(methods, LIMIT, max_calls)
    server.listen("127.0.0.1:0")
    server.start()
    try:
        yield f"127.0.0.1:{server.port}", server
    finally:
        server.stop(0.0)


def our_server(max_calls: int = 10) -> AbstractContextManager[tuple[str, RpcServer]]:
    """Run an ``RpcServer`` with the echo methods."""
    return server_of(echo_methods(), max_calls)


@contextmanager
def channel_to(address: str) -> Iterator[Channel]:
    """Yield a channel and close it on exit."""
    channel = Channel(address, LIMIT)
    try:
        yield channel
    finally:
        channel.close()


def echo_methods() -> dict[str, Method]:
    """Return a unary echo, a streaming echo, and a method that fails."""

    def one(call: ServerCall) -> None:
        for wire in call.messages():
            call.respond(b"one " + wire)
            return

    def many(call: ServerCall) -> None:
        outbox: Outbox[bytes] = Outbox(20_000, 1 << 30)
        OutboxSender(call, outbox, bytes, call.finish)
        for wire in call.messages():
            outbox.put(b"many " + wire)
        outbox.close()

    def fail(call: ServerCall) -> None:
        call.finish(Status.FAILED_PRECONDITION, "not löw enough")

    return {
        ONE: Method(one, blocks=True),
        MANY: Method(many, blocks=True),
        FAIL: Method(fail),
    }


def stream_of(channel: Channel, *wires: bytes) -> tuple[ResponseIterator, Outbox[bytes]]:
    """Open an echo stream and send these messages."""
    outbox: Outbox[bytes] = Outbox(100, 1 << 20)
    answers = ResponseIterator(channel, MANY, outbox)
    for wire in wires:
        outbox.put(wire)
    return answers, outbox


def test_our_calls_reach_a_server_of_grpcio() -> None:
    with grpcio_server() as (address, _), channel_to(address) as channel:
        assert channel.call(ONE, b"\0x", 5) == b"one \0x"
        answers, outbox = stream_of(channel, b"a", b"b" * 100_000)
        outbox.close()
        assert list(answers) == [b"many a", b"many " + b"b" * 100_000]
        with pytest.raises(CallFailed, match="not löw enough") as failed:
            channel.call(FAIL, b"", 5)
        assert failed.value.status is Status.FAILED_PRECONDITION


def test_a_client_of_grpcio_is_served_by_us() -> None:
    with our_server() as (address, _):
        command = [*GRPCIO, "call", address]
        run = subprocess.run(command, capture_output=True, text=True, check=True, timeout=60)
        assert run.stdout.splitlines() == [
            "b'one x'",
            "b'bbb'",
            "FAILED_PRECONDITION not löw enough",
            "UNIMPLEMENTED Method not found!",
        ]


def test_waiting_for_an_answer_lets_other_greenlets_run() -> None:
    ripe = Event()

    def answer_late(call: ServerCall) -> None:
        for wire in call.messages():
            ripe.wait()
            call.respond(wire)

    methods = {ONE: Method(answer_late, blocks=True)}
    with server_of(methods) as (address, _), channel_to(address) as channel:
        gevent.spawn_later(0.01, ripe.set)
        assert channel.call(ONE, b"x", 5) == b"x"


def test_messages_of_a_stream_stay_in_order_however_fast_they_come() -> None:
    with our_server() as (address, _), channel_to(address) as channel:
        outbox: Outbox[bytes] = Outbox(20_000, 1 << 30)
        answers = ResponseIterator(channel, MANY, outbox)
        for number in range(10_000):
            outbox.put(b"%d" % number)
            if number % 100 == 0:
                gevent.sleep(0)
        outbox.close()
        assert [int(answer.split()[1]) for answer in answers] == list(range(10_000))


def test_more_calls_than_are_allowed_are_refused() -> None:
    with our_server(max_calls=2) as (address, _), channel_to(address) as channel:
        first, outbox = stream_of(channel, b"a")
        second, _ = stream_of(channel, b"b")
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


def test_a_closed_channel_ends_its_calls_and_takes_no_more() -> None:
    with our_server() as (address, _), channel_to(address) as channel:
        answers, _ = stream_of(channel, b"a")
        assert next(answers) == b"many a"
        channel.close()
        with pytest.raises(CallFailed) as failed:
            next(answers)
        assert failed.value.is_cancelled
        with pytest.raises(CallFailed):
            channel.call(ONE, b"x", 5)


def test_a_server_that_stops_cuts_off_what_outlasts_its_grace() -> None:
    with our_server() as (address, server), channel_to(address) as channel:
        answers, _ = stream_of(channel, b"a")
        assert next(answers) == b"many a"
        (greenlet,) = server._handler_greenlets.greenlets
        server.stop(0.05)
        with pytest.raises(CallFailed) as failed:
            next(answers)
        assert failed.value.is_connection_error
        assert greenlet.dead
        host, _, port = address.rpartition(":")
        socket.create_server((host, int(port))).close()


def test_calls_leave_nothing_behind() -> None:
    """Unary calls must not even need the cycle collector."""
    with our_server() as (address, server), channel_to(address) as channel:
        gc.collect()
        gc.disable()
        try:
            for number in range(1_000):
                assert channel.call(ONE, b"%d" % number, 5)
            eventually(lambda: not server._calls and not server._handler_greenlets.greenlets)
            assert len(calls_alive()) <= 1
        finally:
            gc.enable()
        for _ in range(100):
            answers, outbox = stream_of(channel, b"a")
            outbox.close()
            assert list(answers) == [b"many a"]
        eventually(lambda: not server._calls and not server._handler_greenlets.greenlets)
        gc.collect()
        assert len(calls_alive()) <= 2
        assert [len(wire.http.streams) for wire in server._connections] == [0]


def calls_alive() -> list[object]:
    """Return all client and server call objects."""
    return [o for o in gc.get_objects() if isinstance(o, ServerCall | ClientCall)]


def eventually(what: Callable[[], object]) -> None:
    """Poll until the condition is true."""
    with gevent.Timeout(5):
        while not what():
            gevent.sleep(0.005)


def silent_call(channel: Channel, path: str) -> tuple[Outbox[bytes], ResponseIterator]:
    """Open a call that sends no message yet."""
    outbox: Outbox[bytes] = Outbox(10, 1 << 20)
    return outbox, ResponseIterator(channel, path, outbox)


def status_of(answers: ResponseIterator) -> Status:
    """Wait for a stream to fail and return its status."""
    with pytest.raises(CallFailed) as failed:
        list(answers)
    return failed.value.status


@pytest.mark.parametrize("path", [ONE, MANY])
def test_a_call_that_says_nothing_holds_its_place_for_a_while_only(path: str) -> None:
    with our_server() as (address, server), channel_to(address) as channel:
        _, answers = silent_call(channel, path)
        eventually(lambda: server._calls)
        now = time.monotonic()
        server.check(now, first_message_seconds=60)
        assert len(server._calls) == 1
        server.check(now + 61, first_message_seconds=60)
        assert status_of(answers) is Status.DEADLINE_EXCEEDED
        eventually(lambda: not server._calls and not server._handler_greenlets.greenlets)


def test_half_a_message_is_no_better_than_none() -> None:
    """Otherwise a few bytes could occupy all call slots forever."""
    with our_server() as (address, server):
        connection = Connector(address, LIMIT)
        ended: AsyncResult[CallFailed | None] = AsyncResult()
        call = ClientCall(connection, ONE, lambda _: None, ended.set)
        eventually(lambda: call.is_writable)
        call._unsent = b"\0\0"
        call._send_buffered()
        eventually(lambda: any(each._consumed_bytes for each in server._calls))
        server.check(time.monotonic() + 61, first_message_seconds=60)
        failure = ended.get(timeout=60)
        assert failure is not None
        assert failure.status is Status.DEADLINE_EXCEEDED
        connection.close()


def test_silent_calls_make_room_for_who_speaks() -> None:
    with our_server(max_calls=8) as (address, server), channel_to(address) as channel:
        ends = [gevent.spawn(status_of, silent_call(channel, MANY)[1]) for _ in range(6)]
        eventually(lambda: len(server._calls) == 6)
        assert channel.call(ONE, b"x", 5) == b"one x"
        eventually(lambda: len(server._calls) == 6)
        for call in server._calls:
            call.started_at -= 60
        for _ in range(5):
            assert channel.call(ONE, b"x", 5) == b"one x"
        eventually(lambda: len(server._calls) == 1)
        gevent.wait(ends, count=5)
        assert [end.value for end in ends].count(Status.RESOURCE_EXHAUSTED) == 5
        assert channel.call(ONE, b"x", 5) == b"one x"
        eventually(lambda: len(server._calls) == 1)
    gevent.wait(ends)


def test_a_call_without_a_message_is_refused() -> None:
    with running_network("b") as net, channel_to(net.members["b"].address) as channel:
        outbox, answers = silent_call(channel, channels.IDENTIFY)
        outbox.close()
        assert status_of(answers) is Status.INVALID_ARGUMENT


def test_a_client_that_does_not_read_cannot_keep_a_call_open() -> None:
    calls: list[ServerCall] = []
    outbox: Outbox[bytes] = Outbox(1000, 1 << 30)

    def flood(call: ServerCall) -> None:
        calls.append(call)
        OutboxSender(call, outbox, bytes, call.finish)
        for _ in range(100):
            outbox.put(b"x" * 100_000)

    with server_of({MANY: Method(flood)}) as (address, server):
        connection = Connector(address, 100_000)
        reading = Event()
        ended: AsyncResult[CallFailed | None] = AsyncResult()

        def read_late(_: bytes) -> None:
            reading.wait()

        ClientCall(connection, MANY, read_late, ended.set)
        eventually(lambda: calls and calls[0]._unsent)  # the window is full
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


def test_a_connection_that_ends_with_much_unsaid_leaves_nothing() -> None:

    def flood(call: ServerCall) -> None:
        for _ in range(4):
            call.send(b"x" * 1_000_000)

    with server_of({MANY: Method(flood)}) as (address, server):
        host, _, port = address.rpartition(":")
        client = Http2(1 << 30)
        client.begin(Call(0), request_headers(MANY, address, None))
        with socket.create_connection((host, int(port))) as silent:
            silent.sendall(client.said)
            eventually(lambda: any(wire.backlog for wire in server._connections))
            (wire,) = server._connections
        eventually(lambda: not server._connections)
        assert wire._backlog_writer is not None
        assert wire._backlog_writer.dead


def test_an_upload_whose_messages_cannot_be_made_fails_with_that() -> None:

    def failing() -> Iterator[bytes]:
        yield b"x"
        raise OSError("the disk is gone")

    with our_server() as (address, server), channel_to(address) as channel:
        with pytest.raises(OSError, match="the disk is gone"):
            channel.upload(MANY, failing()).result()
        eventually(lambda: not server._calls)


def test_small_calls_do_not_use_a_connection_up() -> None:
    with our_server() as (address, _), channel_to(address) as channel:
        large = b"x" * (LIMIT - 10)
        for _ in range(10):
            assert channel.call(ONE, large, 5) == b"one " + large
        for _ in range(3):
            wire = b"x" * 50_000
            assert all(channel.call(ONE, wire, 5) == b"one " + wire for _ in range(200))


def test_a_message_larger_than_allowed_is_refused_either_way() -> None:
    with our_server() as (address, server), channel_to(address) as channel:
        for size in (LIMIT + 1, LIMIT - 3):
            with pytest.raises(CallFailed, match="bytes") as failed:
                channel.call(ONE, b"x" * size, 5)
            assert failed.value.status is Status.RESOURCE_EXHAUSTED
        eventually(lambda: not server._handler_greenlets.greenlets)
        assert channel.call(ONE, b"x", 5) == b"one x"


def test_a_call_that_gets_no_answer_in_time_ends() -> None:
    gone = Event()

    def never(call: ServerCall) -> None:
        assert call.seconds_left is not None
        assert 0 < call.seconds_left <= 0.1
        call.on_cancelled = gone.set

    with server_of({ONE: Method(never)}) as (address, _), channel_to(address) as channel:
        with pytest.raises(CallFailed) as failed:
            channel.call(ONE, b"x", 0.1)
        assert failed.value.is_timeout
        assert gone.wait(60)


def test_a_connection_that_broke_is_made_anew_by_the_next_call() -> None:
    with our_server() as (address, server), channel_to(address) as channel:
        answers, _ = stream_of(channel, b"a")
        assert next(answers) == b"many a"
        for wire in server._connections:
            wire._socket.shutdown(socket.SHUT_RDWR)
        with pytest.raises(CallFailed) as failed:
            next(answers)
        assert failed.value.status is Status.UNAVAILABLE
        assert channel.call(ONE, b"x", 5) == b"one x"


def test_calls_under_way_finish_when_the_other_side_goes() -> None:
    with grpcio_server() as (address, stop), channel_to(address) as channel:
        answers, outbox = stream_of(channel, b"a")
        assert next(answers) == b"many a"
        (wire,) = channel._connector._connections
        stop()
        while wire.accepts_calls:
            gevent.sleep(0.01)  # the GOAWAY is in flight
        outbox.put(b"b")
        assert next(answers) == b"many b"
        outbox.close()
        assert list(answers) == []
        with pytest.raises(CallFailed, match="refused"):
            channel.call(ONE, b"x", 5)


def test_a_goodbye_ends_only_what_the_other_side_has_not_begun() -> None:
    """New calls use a new connection, and the old one closes after its last call."""
    with our_server() as (address, server), channel_to(address) as channel:
        begun, outbox = stream_of(channel, b"a")
        assert next(begun) == b"many a"
        (wire,) = server._connections
        wire.http.say_goodbye()  # flushed only after the next call has been sent
        late, _ = stream_of(channel)
        with pytest.raises(CallFailed, match="stopping") as failed:
            next(late)
        assert failed.value.status is Status.UNAVAILABLE
        assert channel.call(ONE, b"x", 5) == b"one x"
        assert len(server._connections) == 2
        outbox.put(b"c")
        outbox.close()
        assert list(begun) == [b"many c"]
        while wire.is_open:
            gevent.sleep(0.01)  # the client closes it


def test_nobody_listens_there() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    with channel_to(f"127.0.0.1:{port}") as channel:
        with pytest.raises(CallFailed, match=r"^connection refused$") as failed:
            channel.call(ONE, b"x", 5)
        assert failed.value.status is Status.UNAVAILABLE
    nowhere = pytest.raises(CallFailed, match=r"'no-such-host\.invalid' has no address")
    with channel_to("no-such-host.invalid:1") as channel, nowhere:
        channel.call(ONE, b"x", 5)


def test_an_http_port_is_told_from_one_that_speaks_grpc() -> None:

    def answer(sock: socket.socket, _address: object) -> None:
        sock.recv(1000)
        sock.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")

    web = StreamServer(("127.0.0.1", 0), answer)
    web.start()
    mistaken = pytest.raises(CallFailed, match="is that an HTTP port")
    with channel_to(f"127.0.0.1:{web.server_port}") as channel, mistaken:
        channel.call(ONE, b"x", 5)
    web.stop()
    with our_server() as (address, _):
        host, _, port = address.rpartition(":")
        with socket.create_connection((host, int(port)), timeout=60) as browser:
            browser.sendall(b"GET /status HTTP/1.1\r\nHost: x\r\n\r\n")
            assert browser.makefile("rb").read().endswith(b"served at the --http-port.\n")


def test_connections_that_say_nothing_leave_room_for_members() -> None:
    with our_server() as (address, server), channel_to(address) as channel:
        answers, _ = stream_of(channel, b"a")
        assert next(answers) == b"many a"
        host, _, port = address.rpartition(":")
        silent = [socket.create_connection((host, int(port)), timeout=60) for _ in range(100)]
        eventually(lambda: len(server._connections) == MAX_CONNECTIONS)
        with channel_to(address) as another:
            assert another.call(ONE, b"x", 5) == b"one x"
        assert silent[0].makefile("rb").read() == b""  # it was closed
        for sock in silent:
            sock.close()
        eventually(lambda: len(server._connections) == 1)
        assert not answers._responses.qsize()  # the stream is still open


def test_connections_whose_calls_say_nothing_leave_room_too() -> None:
    with our_server(max_calls=2 * MAX_CONNECTIONS) as (address, server):
        strangers = [Connector(address, LIMIT) for _ in range(MAX_CONNECTIONS)]
        for stranger in strangers:
            ClientCall(stranger, ONE, lambda _: None, lambda _: None)
        eventually(lambda: len(server._calls) == MAX_CONNECTIONS)
        with channel_to(address) as channel:
            assert channel.call(ONE, b"x", 5) == b"one x"
        for stranger in strangers:
            stranger.close()


def test_who_comes_while_a_server_stops_is_hung_up_on() -> None:
    with our_server() as (_, server):
        server.stop(0.0)
        ours, theirs = socket.socketpair()
        with ours, theirs, gevent.Timeout(5):
            server._serve_connection(ours, ("127.0.0.1", 1))


def test_who_does_not_read_answers_is_not_heard(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise a PING flood would fill memory with acknowledgements."""
    monkeypatch.setattr("anchor.transport.rpc.connection._PAUSE_READING_BYTES", 100_000)
    with our_server() as (address, server), socket.socket() as flooding:
        flooding.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        host, _, port = address.rpartition(":")
        flooding.connect((host, int(port)))
        ping = b"\0\0\x08\6\0\0\0\0\0" + bytes(8)
        flood = gevent.spawn(flooding.sendall, Http2(LIMIT).said + ping * 600_000)
        eventually(lambda: any(len(each.backlog) > 100_000 for each in server._connections))
        flood.join(timeout=0.3)  # the flood must stall
        (flooded,) = server._connections
        assert len(flooded.backlog) < 200_000
        flood.kill()


def test_a_call_that_was_cancelled_hears_nothing_more() -> None:
    """Not even those from the frame whose first message caused the cancellation."""

    def talk(call: ServerCall) -> None:
        call.send_response_headers()
        call._unsent = 3 * with_prefix(
            b"x"
        )  # several messages in one frame, as other servers may send
        call._send_buffered()

    heard: list[bytes] = []
    ends: list[CallFailed | None] = []

    def hear(message: bytes) -> None:
        heard.append(message)
        call.cancel()

    with server_of({MANY: Method(talk)}) as (address, _):
        connection = Connector(address, LIMIT)
        call = ClientCall(connection, MANY, hear, ends.append)
        eventually(lambda: ends)
        assert len(heard) == len(ends) == 1
        connection.close()
