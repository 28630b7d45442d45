"""Unusual and abusive clients of the gRPC server, on raw sockets."""

from __future__ import annotations

import contextlib
import socket
import struct
import time
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from anchor.etcd import etcd_pb2 as pb
from tests.api.serving import eventually, serving
from tests.etcd.door_serving import DoorServer
from tests.etcd.raw import (
    CALM,
    CONTINUATION,
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    PADDED,
    PING,
    PREFACE,
    PRIORITISED,
    PRIORITY,
    RESET,
    SETTINGS,
    WATCH,
    WINDOW,
    Raw,
    frame,
    message,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

MIB = 1 << 20


@pytest.fixture(scope="module")
def server() -> Iterator[DoorServer]:
    """Yield a server with short timeouts for clients that do not read."""
    with serving(kind=DoorServer, send_timeout=1.0, min_bytes_per_second=MIB) as running:
        assert isinstance(running, DoorServer)
        yield running


@pytest.fixture
def raw(server: DoorServer) -> Iterator[Raw]:
    """Yield a raw client."""
    with Raw(server) as client:
        yield client


def is_well(server: DoorServer) -> bool:
    """Return whether a new client is served."""
    with Raw(server) as client:
        client.say(client.ask(1))
        return client.outcome(1)[0]["grpc-status"] == "0"


def memory_of(server: DoorServer) -> int:
    """Return the worker's resident memory in bytes."""
    lines = Path(f"/proc/{server.worker_pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) << 10 for line in lines if line.startswith("VmRSS"))


# --- Unusual but valid ---


def test_everything_may_come_byte_by_byte(server: DoorServer) -> None:
    with Raw(server) as client, socket.create_connection(("127.0.0.1", server.port)) as sock:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for byte in PREFACE + frame(SETTINGS, 0, 0) + client.ask(1):
            sock.sendall(bytes((byte,)))
            time.sleep(0.001)
        client.sock.close()
        client.sock = sock.dup()
        assert client.outcome(1)[0]["grpc-status"] == "0"


def test_a_call_may_be_written_in_every_way_there_is(raw: Raw) -> None:
    block, body = raw.block(x_long="y" * 500), message(b"odd")
    first = b"\4" + struct.pack(">LB", 0, 15) + block[:20] + b"\0" * 4
    raw.say(frame(PRIORITY, 0, 1, struct.pack(">LB", 0, 1)))
    raw.say(frame(HEADERS, PADDED | PRIORITISED, 1, first))
    raw.say(frame(CONTINUATION, 0, 1, block[20:30]))
    raw.say(frame(CONTINUATION, END_HEADERS, 1, block[30:]))
    raw.say(frame(0x77, 255, 0, b"nobody knows this kind"))
    raw.say(frame(DATA, PADDED, 1, b"\3" + body[:2] + b"\0" * 3) + frame(DATA, 0, 1, body[2:]))
    raw.say(frame(HEADERS, END_HEADERS | END_STREAM, 1, raw.encoder.encode([("x-last", "1")])))
    headers, data = raw.outcome(1)
    assert headers["grpc-status"] == "0"
    assert b"odd" in data
    raw.say(raw.ask(3, b"next"))  # the HPACK table is still in sync
    assert b"next" in raw.outcome(3)[1]


def test_pings_are_answered_at_any_rate(raw: Raw) -> None:
    raw.say(b"".join(frame(PING, 0, 0, struct.pack(">Q", number)) for number in range(1000)))
    answers = (each[3] for each in raw.frames() if each[0] == PING)
    assert all(int.from_bytes(next(answers), "big") == number for number in range(1000))


def test_an_answer_waits_for_room(server: DoorServer) -> None:
    with Raw(server, struct.pack(">HL", 4, 0)) as client:
        client.say(client.ask(1, b"first") + client.ask(3, b"second"))
        client.say(frame(WINDOW, 0, 3, struct.pack(">L", 100)))
        assert b"second" in client.outcome(3)[1]
        client.say(frame(WINDOW, 0, 1, struct.pack(">L", 3)))
        client.say(frame(SETTINGS, 0, 0, struct.pack(">HL", 4, 100)))
        assert b"first" in client.outcome(1)[1]


def test_a_deadline_is_kept_for_a_client_that_is_silent(raw: Raw) -> None:
    """After DEADLINE_EXCEEDED, etcd's clients would repeat a write."""
    raw.say(frame(HEADERS, END_HEADERS, 1, raw.block(grpc_timeout="300m")))
    raw.say(frame(DATA, END_STREAM, 1, message(b"sleep-30")))
    headers, _ = raw.outcome(1)
    assert (headers["grpc-status"], headers["grpc-message"]) == (
        "14",
        "etcdserver: request timed out",
    )


def test_what_is_no_call_gets_a_status_of_http(raw: Raw) -> None:
    block = raw.block(content_type="application/json")
    raw.say(frame(HEADERS, END_HEADERS | END_STREAM, 1, block))
    assert raw.outcome(1)[0][":status"] == "415"


def test_many_clients_that_waited_are_answered_together(server: DoorServer) -> None:
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(Raw(server)) for _ in range(50)]
        for client in clients:
            client.say(client.ask(1, b"sleep-0.5"))
        assert all(client.outcome(1)[0]["grpc-status"] == "0" for client in clients)


# --- Abusive ---


def _numbers(*numbers: int) -> bytes:
    return struct.pack(f">{len(numbers)}L", *numbers)


def test_ten_thousand_streams_end_their_connection(server: DoorServer, raw: Raw) -> None:
    before = memory_of(server)
    block = raw.block()
    again = raw.block()
    raw.say(frame(HEADERS, END_HEADERS, 1, block))
    raw.say(b"".join(frame(HEADERS, END_HEADERS, 2 * i + 3, again) for i in range(10_000)))
    assert raw.why_it_ended() == CALM
    assert is_well(server)
    assert memory_of(server) - before < 100 * MIB


def test_calls_that_are_given_up_at_once_are_counted(server: DoorServer, raw: Raw) -> None:
    calls = (
        raw.ask(2 * i + 1, b"sleep-1") + frame(RESET, 0, 2 * i + 1, _numbers(8))
        for i in range(10_000)
    )
    raw.say(b"".join(calls))
    assert raw.why_it_ended() == CALM
    assert is_well(server)


@pytest.mark.parametrize("key", [b"large-16000", b"large-1000000"])
def test_a_client_that_never_reads_is_cut_off(server: DoorServer, key: bytes) -> None:
    before = memory_of(server)
    window = struct.pack(">HL", 4, 2**31 - 1)
    with Raw(server, window) as client:
        client.say(frame(WINDOW, 0, 0, _numbers(2**30)))
        client.sock.settimeout(1)
        with contextlib.suppress(TimeoutError):
            for number in range(1, 20_000, 2):
                client.say(client.ask(number, key))
        assert memory_of(server) - before < 200 * MIB
        assert is_well(server)
        with contextlib.suppress(OSError):  # the server may already have closed it
            assert eventually(lambda: _is_cut_off(client.sock), 15)


def test_a_stream_without_end_leaves_others_their_turn(server: DoorServer) -> None:
    before = memory_of(server)
    wire = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"flood")).SerializeToString()
    with Raw(server, struct.pack(">HL", 4, 2**31 - 1)) as client:
        client.say(frame(WINDOW, 0, 0, _numbers(2**30)))
        client.say(frame(HEADERS, END_HEADERS, 1, client.block(WATCH)))
        client.say(frame(DATA, 0, 1, b"\0" + len(wire).to_bytes(4, "big") + wire))
        frames = client.frames()
        for _ in range(2_000):
            assert next(frames)
        assert is_well(server)
        assert memory_of(server) - before < 50 * MIB


def _is_cut_off(sock: socket.socket) -> bool:
    state = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0]
    return state != 1  # established
