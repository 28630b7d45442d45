"""Unusual and abusive clients of the gRPC server, on raw sockets."""

from __future__ import annotations

import contextlib
import socket
import struct
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.grpc.connection import PROBE_PAYLOAD
from tests.support.api.serving import SLEEPS, serving
from tests.support.etcd.grpc.fake_server import FakeGrpcServer
from tests.support.etcd.grpc.raw_client import (
    CALM,
    CONTINUATION,
    DATA,
    END_HEADERS,
    END_STREAM,
    HAS_PRIORITY,
    HEADERS,
    PADDED,
    PING,
    PREFACE,
    PRIORITY,
    RESET,
    SETTINGS,
    WATCH,
    WINDOW,
    RawClient,
    frame,
    message,
)
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

MIB = 1 << 20


@pytest.fixture(scope="module")
def server() -> Iterator[FakeGrpcServer]:
    """Yield a server with short timeouts for clients that do not read."""
    with serving(kind=FakeGrpcServer, send_timeout=1.0, min_bytes_per_second=MIB) as running:
        assert isinstance(running, FakeGrpcServer)
        yield running


@pytest.fixture
def raw(server: FakeGrpcServer) -> Iterator[RawClient]:
    """Yield a raw client."""
    with RawClient(server) as client:
        yield client


def is_serving(server: FakeGrpcServer) -> bool:
    """Return whether a new client is served."""
    with RawClient(server) as client:
        client.send(client.range_call(1))
        return client.read_response(1)[0]["grpc-status"] == "0"


def resident_bytes(server: FakeGrpcServer) -> int:
    """Return the worker's resident memory in bytes."""
    lines = Path(f"/proc/{server.worker_pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) << 10 for line in lines if line.startswith("VmRSS"))


# --- Unusual but valid ---


def test_bytes_may_arrive_one_at_a_time(server: FakeGrpcServer) -> None:
    with RawClient(server) as client, socket.create_connection(("127.0.0.1", server.port)) as sock:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for byte in PREFACE + frame(SETTINGS, 0, 0) + client.range_call(1):
            sock.sendall(bytes((byte,)))
            time.sleep(0.001)
        client.sock.close()
        client.sock = sock.dup()
        assert client.read_response(1)[0]["grpc-status"] == "0"


def test_padding_priority_continuation_and_trailers_are_accepted(raw: RawClient) -> None:
    block, body = raw.block(x_long="y" * 500), message(b"odd")
    first = b"\4" + struct.pack(">LB", 0, 15) + block[:20] + b"\0" * 4
    raw.send(frame(PRIORITY, 0, 1, struct.pack(">LB", 0, 1)))
    raw.send(frame(HEADERS, PADDED | HAS_PRIORITY, 1, first))
    raw.send(frame(CONTINUATION, 0, 1, block[20:30]))
    raw.send(frame(CONTINUATION, END_HEADERS, 1, block[30:]))
    raw.send(frame(0x77, 255, 0, b"nobody knows this kind"))
    raw.send(frame(DATA, PADDED, 1, b"\3" + body[:2] + b"\0" * 3) + frame(DATA, 0, 1, body[2:]))
    raw.send(frame(HEADERS, END_HEADERS | END_STREAM, 1, raw.encoder.encode([("x-last", "1")])))
    headers, data = raw.read_response(1)
    assert headers["grpc-status"] == "0"
    assert b"odd" in data
    raw.send(raw.range_call(3, b"next"))  # the HPACK table is still in sync
    assert b"next" in raw.read_response(3)[1]


def test_a_burst_of_pings_is_acknowledged(raw: RawClient) -> None:
    raw.send(b"".join(frame(PING, 0, 0, struct.pack(">Q", number)) for number in range(1000)))
    acknowledgements = (each[3] for each in raw.frames() if each[0] == PING)
    assert all(int.from_bytes(next(acknowledgements), "big") == number for number in range(1000))


def test_only_a_bandwidth_probe_is_acknowledged_late(raw: RawClient) -> None:
    keepalive = bytes(8)
    acknowledgements = (each[3] for each in raw.frames() if each[0] == PING)
    raw.send(frame(PING, 0, 0, PROBE_PAYLOAD) * 2 + frame(PING, 0, 0, keepalive))
    assert [next(acknowledgements) for _ in range(3)] == [PROBE_PAYLOAD, keepalive, PROBE_PAYLOAD]


def test_a_probe_is_not_delayed_while_a_response_waits_for_window(server: FakeGrpcServer) -> None:
    keepalive = frame(PING, 0, 0, bytes(8))
    with RawClient(server, struct.pack(">HL", 4, 1)) as client:
        acknowledgements = (each[3] for each in client.frames() if each[0] == PING)
        client.send(client.range_call(1, b"first"))
        next(each for each in client.frames() if each[0] == DATA)
        client.send(frame(PING, 0, 0, PROBE_PAYLOAD) + keepalive)
        next(acknowledgements)
        client.send(keepalive)
        assert next(acknowledgements) == PROBE_PAYLOAD


def test_stream_without_window_does_not_block_others(server: FakeGrpcServer) -> None:
    with RawClient(server, struct.pack(">HL", 4, 0)) as client:
        client.send(client.range_call(1, b"first") + client.range_call(3, b"second"))
        client.send(frame(WINDOW, 0, 3, struct.pack(">L", 100)))
        assert b"second" in client.read_response(3)[1]
        client.send(frame(WINDOW, 0, 1, struct.pack(">L", 3)))
        client.send(frame(SETTINGS, 0, 0, struct.pack(">HL", 4, 100)))
        assert b"first" in client.read_response(1)[1]


def test_deadline_is_enforced_as_unavailable(raw: RawClient) -> None:
    """After DEADLINE_EXCEEDED, etcd's clients would repeat a write."""
    raw.send(frame(HEADERS, END_HEADERS, 1, raw.block(grpc_timeout="300m")))
    raw.send(frame(DATA, END_STREAM, 1, message(b"sleep-30")))
    headers, _ = raw.read_response(1)
    assert (headers["grpc-status"], headers["grpc-message"]) == (
        "14",
        "etcdserver: request timed out",
    )


def test_responses_that_complete_together_all_arrive(server: FakeGrpcServer) -> None:
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(RawClient(server)) for _ in range(50)]
        for client in clients:
            client.send(client.range_call(1, b"sleep-0.5"))
        assert all(client.read_response(1)[0]["grpc-status"] == "0" for client in clients)


# --- Abusive ---


def _numbers(*numbers: int) -> bytes:
    return struct.pack(f">{len(numbers)}L", *numbers)


def test_ten_thousand_streams_close_the_connection_in_bounded_memory(
    server: FakeGrpcServer, raw: RawClient
) -> None:
    before = resident_bytes(server)
    block = raw.block()
    again = raw.block()
    raw.send(frame(HEADERS, END_HEADERS, 1, block))
    raw.send(b"".join(frame(HEADERS, END_HEADERS, 2 * i + 3, again) for i in range(10_000)))
    assert raw.read_goaway_code() == CALM
    assert is_serving(server)
    assert resident_bytes(server) - before < 100 * MIB


def _started_calls(server: FakeGrpcServer) -> int:
    return server.log.count(f"INFO {SLEEPS}")


def _cancelled_calls(raw: RawClient, stream_ids: range) -> bytes:
    return b"".join(
        raw.range_call(each, b"sleep-300") + frame(RESET, 0, each, _numbers(8))
        for each in stream_ids
    )


def test_cancelled_calls_that_still_run_count_against_the_stream_limit() -> None:
    with serving(kind=FakeGrpcServer) as server, RawClient(server) as raw:
        running = range(1, 2000, 2)
        raw.send(b"".join(raw.range_call(each, b"sleep-300") for each in running))
        eventually("all calls run", lambda: _started_calls(server) == len(running))
        raw.send(b"".join(frame(RESET, 0, each, _numbers(8)) for each in running))
        raw.send(_cancelled_calls(raw, range(2001, 20_000, 2)))
        assert raw.read_goaway_code() == CALM
        assert is_serving(server)


@pytest.mark.parametrize("key", [b"large-16000", b"large-1000000"])
def test_client_that_never_reads_is_disconnected_in_bounded_memory(
    server: FakeGrpcServer, key: bytes
) -> None:
    before = resident_bytes(server)
    window = struct.pack(">HL", 4, 2**31 - 1)
    with RawClient(server, window) as client:
        client.send(frame(WINDOW, 0, 0, _numbers(2**30)))
        client.sock.settimeout(1)
        with contextlib.suppress(TimeoutError):
            for number in range(1, 20_000, 2):
                client.send(client.range_call(number, key))
        assert resident_bytes(server) - before < 200 * MIB
        assert is_serving(server)
        with contextlib.suppress(OSError):  # the server may already have closed it
            eventually("the client is disconnected", lambda: _is_disconnected(client.sock), 15)


def test_endless_stream_with_open_windows_does_not_starve_others(server: FakeGrpcServer) -> None:
    before = resident_bytes(server)
    wire = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"flood")).SerializeToString()
    with RawClient(server, struct.pack(">HL", 4, 2**31 - 1)) as client:
        client.send(frame(WINDOW, 0, 0, _numbers(2**30)))
        client.send(frame(HEADERS, END_HEADERS, 1, client.block(WATCH)))
        client.send(frame(DATA, 0, 1, b"\0" + len(wire).to_bytes(4, "big") + wire))
        frames = client.frames()
        for _ in range(2_000):
            assert next(frames)
        assert is_serving(server)
        assert resident_bytes(server) - before < 50 * MIB


def _is_disconnected(sock: socket.socket) -> bool:
    state = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0]
    return state != 1  # established
