"""Large requests that wait for memory and for the write path. The tests move the server's clock."""

from __future__ import annotations

import struct
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack
from itertools import takewhile
from typing import Any
from unittest.mock import Mock

import gevent
import pytest
from gevent import socket
from gevent.queue import Queue

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError, server_error
from anchor.etcd.grpc import GrpcServer, flow_control
from anchor.etcd.grpc import resources as grpc_resources
from anchor.event_loop.budget import Budget
from anchor.http2.frames import CANCEL, rst_stream
from tests.etcd.grpc.slow_clients import MIB, Client
from tests.support.etcd.grpc.accounting import admit_all, discarding
from tests.support.etcd.grpc.raw_client import (
    ACK,
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    PING,
    RESET,
    SETTINGS,
    WINDOW,
    frame,
)
from tests.support.transport.grpc_messages import with_prefix
from tests.support.waiting import run_until

pytestmark = pytest.mark.system

FRAME = 16 << 10


class Server:
    """A gRPC server with 2 MiB for requests. Each put waits for an item of ``outcomes``."""

    def __init__(self, stack: ExitStack) -> None:
        self.started: list[bytes] = []
        self.outcomes: Queue[EtcdError | None] = Queue()
        self.bodies = Budget(2 * MIB, lambda: 0.0)
        self.grpc = GrpcServer(Mock(spec=["put"], put=self._put), Mock(), discarding(), admit_all)
        self._stack = stack

    def _put(self, request: pb.PutRequest) -> pb.PutResponse:
        self.started.append(request.key)
        if error := self.outcomes.get():
            raise error
        return pb.PutResponse()

    def _reserve_memory(self, size: int) -> bool:
        return self.bodies.reserve(size, 5.0)

    def connect(self) -> Client:
        """Return a new client."""
        ours, theirs = socket.socketpair()
        gevent_socket: Any = self._stack.enter_context(ours)
        client_socket = Mock(
            socket=gevent_socket._sock,
            send=lambda data, **_: ours.sendall(data),
            flush_soon=lambda each: each.flush(),
        )
        client_socket.reserve_memory = self._reserve_memory
        client_socket.release_memory = self.bodies.release
        client_socket.is_memory_contended = lambda: self.bodies.waiting > 0
        client = Client(theirs, MIB)
        self._stack.callback(
            gevent.spawn(self.grpc.serve_connection, client_socket, ours.recv(1000)).get
        )
        self._stack.enter_context(theirs)
        return client


@pytest.fixture
def server() -> Iterator[Server]:
    """Return a server, and check afterwards that it has released all memory."""
    with gevent.Timeout(30):
        with ExitStack() as stack:
            server = Server(stack)
            yield server
        for _ in server.started:
            server.outcomes.put(None)
        resources = server.grpc.resources
        run_until(
            lambda: resources.express_request_bytes == resources.unreserved_request_bytes == 0
        )
        assert resources.proxied_request_bytes == 0
        run_until(
            lambda: (
                not resources.write_throttle.running_bytes
                and not resources.write_throttle.unreceived
            )
        )


def begin(client: Client, stream_id: int, size: int, key: bytes = b"k", sent: int = FRAME) -> bytes:
    """Send the first ``sent`` bytes of a put, and return the rest."""
    wire = with_prefix(pb.PutRequest(key=key, value=bytes(size)).SerializeToString())
    client.send(frame(HEADERS, END_HEADERS, stream_id, client.block("/etcdserverpb.KV/Put")))
    client.send(frame(DATA, 0 if wire[sent:] else END_STREAM, stream_id, wire[:sent]))
    return wire[sent:]


def upload(client: Client, stream_id: int, data: bytes) -> None:
    for at in range(0, len(data), FRAME):
        client.send(frame(DATA, 0, stream_id, data[at : at + FRAME]))


def complete(client: Client, stream_id: int, rest: bytes) -> None:
    """Send the rest of a put."""
    upload(client, stream_id, rest)
    client.send(frame(DATA, END_STREAM, stream_id))


def await_window(client: Client, stream_id: int) -> None:
    """Wait until the server opens the window of a stream."""
    assert any(each[0] == WINDOW and each[2] == stream_id for each in client.frames())


def test_a_call_waits_for_its_turn_on_a_connection_that_is_sending(server: Server) -> None:
    """The client sends nothing for two of its calls for a minute, because it sends a third."""
    client = server.connect()
    rest = begin(client, 1, 40_000)
    whole = begin(client, 3, 100, sent=0)
    busy = begin(client, 5, MIB)
    await_window(client, 5)
    for at in range(0, 60 * FRAME, FRAME):
        client.send(frame(DATA, 0, 5, busy[at : at + FRAME]))
        client.ping()
        server.grpc.sweep(1.0)
    for stream_id, data in (1, rest), (3, whole):
        server.outcomes.put(None)
        complete(client, stream_id, data)
        assert client.read_response(stream_id)[0]["grpc-status"] == "0"


def test_a_paused_connection_loses_its_reservations_and_its_queue(server: Server) -> None:
    """A moderate message does not wait for that, and a large one waits for two seconds."""
    paused, healthy = server.connect(), server.connect()
    for stream_id in range(1, 80, 2):
        begin(paused, stream_id, MIB - 100, sent=100)
    run_until(lambda: server.bodies.waiting > 0)
    paused.ping()
    rest = begin(healthy, 1, 100_000)
    await_window(healthy, 1)
    server.outcomes.put(None)
    complete(healthy, 1, rest)
    assert healthy.read_response(1)[0]["grpc-status"] == "0"
    begin(healthy, 3, MIB)
    healthy.ping()
    server.grpc.sweep(2.4)
    await_window(healthy, 3)
    assert paused.read_response(79)[0]["grpc-status"] == "14"


def test_a_short_pause_is_harmless_if_nobody_waits(server: Server) -> None:
    """The reservation is kept."""
    client = server.connect()
    rest = begin(client, 1, MIB)
    await_window(client, 1)
    server.grpc.sweep(8.0)
    server.outcomes.put(None)
    complete(client, 1, rest)
    assert client.read_response(1)[0]["grpc-status"] == "0"


def queue_writes(server: Server, monkeypatch: pytest.MonkeyPatch) -> Client:
    """Send five puts, of which the throttle starts two."""
    monkeypatch.setattr(grpc_resources, "MAX_RUNNING_BYTES", 20_000)
    client = server.connect()
    for stream_id in range(1, 10, 2):
        begin(client, stream_id, 10_000)
    client.ping()
    assert len(server.started) == 2
    return client


def test_writes_wait_before_their_timeout_starts_and_connections_take_turns(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One timeout does not fail the waiting writes while others complete."""
    client, other = queue_writes(server, monkeypatch), server.connect()
    begin(other, 1, 10_000, key=b"other")
    other.ping()
    server.grpc.sweep(60.0)
    for outcome in (
        None,
        server_error(Code.UNAVAILABLE, "request timed out"),
        None,
        None,
        None,
        None,
    ):
        server.outcomes.put(outcome)
    assert client.read_response(9)[0]["grpc-status"] == "0"
    assert server.started == [b"k", b"k", b"k", b"other", b"k", b"k"]


@pytest.mark.parametrize(
    ("error", "status", "text"),
    [("request timed out", "8", "too many requests"), ("no leader", "14", "no leader")],
)
def test_waiting_writes_fail_with_the_first_timeout_of_a_node_without_progress(
    server: Server, monkeypatch: pytest.MonkeyPatch, error: str, status: str, text: str
) -> None:
    """They were never started, and their error says so. That includes those without memory."""
    client = queue_writes(server, monkeypatch)
    server.bodies.reserve(2 * MIB)
    begin(client, 11, MIB)
    client.ping()
    server.grpc.sweep(5.0)
    server.outcomes.put(server_error(Code.UNAVAILABLE, error))
    for stream_id in 5, 7, 9, 11:
        headers, _ = client.read_response(stream_id)
        assert (headers["grpc-status"], headers["grpc-message"]) == (status, f"etcdserver: {text}")
    server.bodies.release(2 * MIB)
    assert len(server.started) == 2


def test_stream_windows_are_narrow_while_unreserved_memory_is_scarce(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    """So further calls wait in the client, and are not rejected."""
    monkeypatch.setattr(flow_control, "NARROWING_BYTES", 0)
    client = server.connect()
    client.ping()
    windows = (
        struct.unpack(">HL", content)[1]
        for kind, _, _, content in client.frames()
        if kind == SETTINGS
    )
    for stream_id in range(1, 10, 2):
        begin(client, stream_id, 15_000)
    assert next(windows) == flow_control.NARROW_WINDOW
    rest = begin(client, 11, 2000, sent=flow_control.NARROW_WINDOW)
    await_window(client, 11)
    complete(client, 11, rest)
    for _ in range(6):
        server.outcomes.put(None)
    assert client.read_response(11)[0]["grpc-status"] == "0"
    begin(client, 13, 10, sent=0)
    client.ping()
    server.grpc.sweep(0.4)
    assert next(windows) == flow_control.STREAM_WINDOW


def exchange(client: Client) -> list[tuple[int, int, int, bytes]]:
    """Return the frames that the server has sent, once it has processed those of the client."""
    client.send(frame(PING, 0, 0, bytes(8)))
    return list(takewhile(lambda each: each[:2] != (PING, ACK), client.frames()))


def initial_windows(client: Client) -> list[int]:
    """Return the initial windows that the server has set since the last ping."""
    return [struct.unpack(">HL", each[3])[1] for each in exchange(client) if each[0] == SETTINGS]


def increments(client: Client) -> Counter[int]:
    """Return by how much the server has opened each stream's window since the last ping."""
    opened: Counter[int] = Counter()
    for kind, _, stream_id, content in exchange(client):
        if kind == WINDOW and stream_id:
            opened[stream_id] += int.from_bytes(content, "big")
    return opened


def connect_and_put(server: Server) -> Client:
    client = server.connect()
    client.ping()
    complete(client, 1, begin(client, 1, 20_000))
    return client


def test_few_connections_have_the_wide_window_and_an_idle_one_gives_it_up(server, monkeypatch):
    monkeypatch.setattr(flow_control, "MAX_WIDE_CONNECTIONS", 1)
    first = connect_and_put(server)
    assert initial_windows(first) == [flow_control.WIDE_WINDOW]
    second = connect_and_put(server)
    assert initial_windows(second) == []
    server.grpc.sweep(6.0)
    complete(second, 3, begin(second, 3, 20_000))
    assert initial_windows(second) == [flow_control.WIDE_WINDOW]
    assert initial_windows(first) == [flow_control.STREAM_WINDOW]
    assert len(server.started) == 3


def test_a_burst_ends_the_wide_window_and_loses_no_request(server, monkeypatch):
    """The client uses the wide window until it reads the new one. No memory can be reserved."""
    monkeypatch.setattr(flow_control, "NARROWING_BYTES", MIB)
    client = connect_and_put(server)
    assert initial_windows(client) == [flow_control.WIDE_WINDOW]
    server.bodies.reserve(2 * MIB)
    for stream_id in range(3, 19, 2):
        complete(client, stream_id, begin(client, stream_id, 250_000))
    assert initial_windows(client) == [flow_control.NARROW_WINDOW]
    server.bodies.release(2 * MIB)
    for stream_id in range(1, 19, 2):
        server.outcomes.put(None)
        assert client.read_response(stream_id)[0]["grpc-status"] == "0"


@pytest.mark.parametrize("error", [None, EtcdError(Code.UNAVAILABLE, "failed")])
def test_a_cancelled_write_holds_its_memory_until_its_outcome(server, error):
    """This concerns the writes that run without a greenlet."""
    calls = []
    fast_path = Mock(put=lambda _, call: calls.append(call) or True)
    server.grpc = GrpcServer(
        Mock(spec=["put"]), Mock(), discarding(), admit_all, fast_path=fast_path
    )
    resources = server.grpc.resources
    client = connect_and_put(server)
    client.send(rst_stream(1, CANCEL))
    client.ping()
    assert min(resources.express_request_bytes, resources.write_throttle.running_bytes) > 20_000
    if error:
        calls[0].fail(error)
    else:
        calls[0].respond(b"")
    assert resources.express_request_bytes == resources.write_throttle.running_bytes == 0


@pytest.mark.parametrize("size", [16_372, 16_373, 16_374, 200_000])
def test_the_window_stays_open_for_the_end_of_the_stream(server, size):
    """Rust's client needs that. A value of 16,373 bytes fills the initial window exactly."""
    client = server.connect()
    rest = begin(client, 1, size, sent=100)
    assert flow_control.STREAM_WINDOW + increments(client)[1] > 100 + len(rest)


def test_a_message_that_crosses_a_narrowing_can_be_ended(server, monkeypatch):
    monkeypatch.setattr(flow_control, "NARROWING_BYTES", 0)
    client = server.connect()
    for stream_id in range(1, 10, 2):
        begin(client, stream_id, 15_000)
    whole = begin(client, 11, 2000, sent=0)
    upload(client, 11, whole)
    assert flow_control.NARROW_WINDOW + increments(client)[11] > len(whole)


def test_an_oversized_request_is_discarded_and_fails_at_its_end(server):
    client = server.connect()
    rest = begin(client, 1, 1_600_000)
    assert increments(client)[1] > len(rest)
    upload(client, 1, rest)
    assert not [each for each in exchange(client) if each[2] == 1]
    assert server.grpc.resources.unreserved_request_bytes == server.bodies.used == 0
    complete(client, 1, b"")
    assert client.read_response(1)[0]["grpc-message"] == "etcdserver: request is too large"
    assert exchange(client) == []


def test_an_oversized_request_that_never_ends_times_out(server):
    client = server.connect()
    begin(client, 1, 1_600_000)
    client.ping()
    server.grpc.sweep(11.0)
    assert client.read_response(1)[0]["grpc-status"] == "14"


def test_the_stream_of_an_unknown_method_is_reset_after_its_status(server):
    """Otherwise, .NET's client waits for a window for the rest of its request."""
    client = server.connect()
    client.send(frame(HEADERS, END_HEADERS, 1, client.block("/etcdserverpb.KV/Unknown")))
    assert client.read_response(1)[0]["grpc-status"] == "12"
    assert exchange(client) == [(RESET, 0, 1, bytes(4))]


def exceed_the_budget(server: Server) -> tuple[Client, bytes]:
    """Begin the puts 1 and 3, which get memory, and 5, which waits. Return the rest of each."""
    client = server.connect()
    rest, *_ = [begin(client, stream_id, 1_000_000, sent=100) for stream_id in (1, 3, 5)]
    run_until(lambda: server.bodies.waiting > 0)
    assert set(increments(client)) == {1, 3}
    return client, rest


def respond_to_ping(server: Server, client: Client, response: bytes) -> None:
    server.grpc.sweep(0.4)
    assert exchange(client) == [(PING, 0, 0, bytes(8))]
    client.send(response)
    client.ping()
    server.grpc.sweep(0.4)


PING_ACK = frame(PING, ACK, 0, bytes(8))


def test_a_proxy_that_is_blocked_by_a_waiting_call_gets_its_window_for_a_while(server):
    client, rest = exceed_the_budget(server)
    respond_to_ping(server, client, PING_ACK)
    assert set(increments(client)) == {5}
    begin(client, 7, 1_000_000, sent=100)
    assert set(increments(client)) == {7}
    for stream_id in 7, 5, 3, 1:
        server.outcomes.put(None)
        complete(client, stream_id, rest)
        assert client.read_response(stream_id)[0]["grpc-status"] == "0"
    server.grpc.sweep(flow_control.UNBLOCKED_SECONDS)
    server.bodies.reserve(2 * MIB)
    begin(client, 9, 1_000_000)
    assert not increments(client)
    server.bodies.release(2 * MIB)


@pytest.mark.parametrize(
    "response",
    [b"", PING_ACK + frame(DATA, 0, 1, b"x"), PING_ACK + frame(DATA, 0, 5, b"x")],
    ids=["paused", "slow", "still using an initial window"],
)
def test_the_calls_of_a_client_that_is_not_blocked_keep_waiting(server, response):
    client, _ = exceed_the_budget(server)
    respond_to_ping(server, client, response)
    assert not increments(client)
    assert server.grpc.resources.proxied_request_bytes == 0


def test_a_blocked_proxy_may_interleave_the_largest_requests_on_all_streams(server, monkeypatch):
    """The test has a tenth of the memory, and of HAProxy's 100 streams."""
    for name in "NODE_UNRESERVED_BYTES", "NODE_PROXIED_BYTES":
        monkeypatch.setattr(flow_control, name, getattr(flow_control, name) // 10)
    client, small_rest = exceed_the_budget(server)
    respond_to_ping(server, client, PING_ACK)
    streams = range(7, 27, 2)
    for stream_id in streams:
        rest = begin(client, stream_id, flow_control.MAX_REQUEST_BYTES - 100, sent=100)
        upload(client, stream_id, rest[:-1])
        exchange(client)
    remaining = dict.fromkeys((1, 3, 5), small_rest) | dict.fromkeys(streams, rest[-1:])
    for stream_id, data in remaining.items():
        server.outcomes.put(None)
        complete(client, stream_id, data)
        assert client.read_response(stream_id)[0]["grpc-status"] == "0"


@pytest.mark.parametrize("cancelled", [5, 1], ids=["is cancelled", "gets its reservation"])
def test_a_waiting_call_returns_the_memory_for_proxies(server, cancelled):
    client, rest = exceed_the_budget(server)
    respond_to_ping(server, client, PING_ACK)
    upload(client, 5, rest[:200_000])
    exchange(client)
    resources = server.grpc.resources
    assert (resources.proxied_request_bytes, resources.unreserved_request_bytes) == (200_000, 100)
    client.send(rst_stream(cancelled, CANCEL))
    run_until(lambda: resources.proxied_request_bytes == 0)


def test_a_blocked_proxy_loses_only_the_calls_beyond_the_memory_bound(server, monkeypatch):
    monkeypatch.setattr(flow_control, "NODE_UNRESERVED_BYTES", 500_000)
    monkeypatch.setattr(flow_control, "NODE_PROXIED_BYTES", 400_000)
    client, rest = exceed_the_budget(server)
    respond_to_ping(server, client, PING_ACK)
    upload(client, 5, rest)
    exchange(client)
    assert server.grpc.resources.unreserved_request_bytes == 0
    complete(client, 5, b"")
    assert client.read_response(5)[0]["grpc-message"] == "etcdserver: too many requests"
    for stream_id in 1, 3:
        server.outcomes.put(None)
        complete(client, stream_id, rest)
        assert client.read_response(stream_id)[0]["grpc-status"] == "0"
    run_until(lambda: server.bodies.used == 0)
