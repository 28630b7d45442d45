"""Responses to clients that read slowly or not at all. The tests move the server's clock."""

from __future__ import annotations

import struct
from collections.abc import Iterator
from contextlib import ExitStack
from unittest.mock import Mock

import gevent
import pytest

from anchor.etcd.grpc import flow_control, writer
from anchor.etcd.grpc import resources as grpc_resources
from tests.etcd.grpc.slow_clients import CHUNK, MIB, Server
from tests.support.etcd.grpc.raw_client import (
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    RESET,
    frame,
    message,
)
from tests.support.waiting import run_until

pytestmark = pytest.mark.system


@pytest.fixture
def server() -> Iterator[Server]:
    """Return a server, and check afterwards that it has released all memory."""
    server = Server()
    with gevent.Timeout(30):
        yield server
        resources = server.grpc.resources
        run_until(lambda: resources.responses.used == resources.unreserved_request_bytes == 0)


def test_a_chunk_is_pulled_only_after_the_previous_one_was_sent(server: Server) -> None:
    """The response is complete once the client opens its window."""
    with server.client(window=100_000) as client:
        client.send(client.range_call(1, b"chunks-50"))
        received = 0
        while received < 100_000:
            received += client.ping()
        assert (server.service.pulled, server.service.closed) == (2, 0)
        client.open_window(1, 1 << 30)
        headers, data = client.read_response(1)
        assert (headers["grpc-status"], received + len(data)) == ("0", 5 + 50 * len(CHUNK))
        assert server.service.closed == 1


def test_pings_and_small_calls_overtake_a_large_response(server: Server) -> None:
    """The windows of this client never limit the response; only the socket does."""
    with server.client(window=1 << 30) as client:
        client.send(client.range_call(1, b"chunks-10000"))
        run_until(lambda: server.service.pulled > 0)
        client.ping()
        client.send(client.range_call(3, b"10"))
        assert client.read_response(3)[0]["grpc-status"] == "0"
        assert server.service.pulled < 1000
    run_until(lambda: server.service.closed == 1)


@pytest.mark.parametrize(("key", "status"), [(b"fails-2", "11"), (b"short-2", "13")])
def test_a_failing_chunked_response_is_closed(server: Server, key: bytes, status: str) -> None:
    """Its status follows the incomplete message."""
    with server.client(window=MIB) as client:
        client.send(client.range_call(1, key))
        assert client.read_response(1)[0]["grpc-status"] == status
        assert server.service.closed == 1


def test_a_cancelled_chunked_response_is_closed(server: Server) -> None:
    """No further chunk is pulled."""
    with server.client(window=0) as client:
        client.send(client.range_call(1, b"chunks-9"))
        run_until(lambda: server.service.pulled == 1)
        client.send(frame(RESET, 0, 1, struct.pack(">L", 8)))
        run_until(lambda: server.service.closed == 1)
        assert server.service.pulled == 1


@pytest.mark.parametrize("key", [b"10", b"1000000", b"chunks-9"])
def test_a_call_that_is_not_read_ends_with_unavailable(server: Server, key: bytes) -> None:
    """After CANCELLED, etcd's clients would give a watch up and send a write again."""
    with server.client(window=0) as client:
        client.send(client.range_call(1, key))
        client.ping()
        server.grpc.sweep(writer.RESPONSE_LAG_SECONDS + 1)
        assert client.read_response(1)[0]["grpc-status"] == "14"


def test_a_slow_reader_is_not_disconnected(server: Server) -> None:
    """It takes several times the timeout, but reads faster than the minimum rate."""
    with server.client(window=0) as client:
        client.send(client.range_call(1, b"chunks-64"))
        for _ in range(8):
            client.open_window(1, MIB // 2)
            received = 0
            while received < MIB // 2:
                received += client.ping()
            server.grpc.sweep(writer.RESPONSE_LAG_SECONDS / 2)
        client.open_window(1, 5)
        assert client.read_response(1)[0]["grpc-status"] == "0"


def test_reads_wait_for_memory_and_displace_only_stalled_responses(server: Server) -> None:
    """Twelve clients ask for 360 MB and read nothing. A healthy client is still served."""
    budget = server.grpc.resources.responses
    with ExitStack() as stack:
        for _ in range(12):
            stalled = stack.enter_context(server.client(window=0))
            stalled.send(b"".join(stalled.range_call(2 * i + 1, b"1500000") for i in range(20)))
        run_until(lambda: server.service.executed == 240)
        healthy = stack.enter_context(server.client(window=1 << 30))
        healthy.send(healthy.range_call(1, b"1500000") + healthy.range_call(3, b"20000"))
        assert healthy.read_response(3)[0]["grpc-status"] == "0"
        assert budget.used <= budget.limit + 20_000
        server.grpc.sweep(writer.CONTENDED_LAG_SECONDS + 1)
        headers, data = healthy.read_response(1)
        assert (headers["grpc-status"], len(data)) == ("0", 1_500_005)


@pytest.mark.parametrize("size", [16_379, 16_380, 40_000, 65_531, 65_532])
@pytest.mark.parametrize("is_socket_full", [False, True])
def test_a_response_of_several_frames_arrives_whole(
    server: Server, size: int, *, is_socket_full: bool
) -> None:
    """The server learns that the socket is full only when it writes the response's headers."""
    with server.client(window=MIB) as client:
        client.ping()
        if is_socket_full:
            accepted = server.client_socket
            accepted.socket = Mock(wraps=accepted.socket, send=Mock(side_effect=BlockingIOError))
        client.send(client.range_call(1, b"late-%d" % size))
        headers, data = client.read_response(1)
        assert headers["grpc-status"] == "0"
        assert data == b"\0" + size.to_bytes(4, "big") + bytes(size)


def test_a_client_with_open_windows_that_stops_reading_has_little_outside_the_budget(
    server: Server,
) -> None:
    """The socket takes the first responses. The later ones must reserve their memory."""
    size, calls, resources = 60_000, 60, server.grpc.resources
    with server.client(window=1 << 30) as client:
        client.send(b"".join(client.range_call(2 * i + 1, b"%d" % size) for i in range(calls)))
        run_until(lambda: server.service.executed == calls)
        unreserved_bytes = calls * size - resources.sent_bytes - resources.responses.used
        assert unreserved_bytes <= 2 * writer._BATCH_BYTES
        assert resources.responses.used > MIB


def test_a_write_is_never_executed_twice(server: Server) -> None:
    """Its response overdraws the budget up to a limit instead of waiting."""
    budget = server.grpc.resources.responses
    with server.client(window=0) as client:
        for stream_id in range(1, 100, 2):
            block = client.block("/etcdserverpb.KV/DeleteRange")
            client.send(frame(HEADERS, END_HEADERS, stream_id, block))
            client.send(frame(DATA, END_STREAM, stream_id, message(b"1500000")))
        assert client.read_response(99)[0]["grpc-status"] == "14"
        assert budget.limit < budget.used <= 2 * budget.limit
        client.open_window(79, 2 * MIB)
        assert client.read_response(79)[0]["grpc-status"] == "0"
        assert server.service.executed == 50


def test_incomplete_requests_are_bounded_and_do_not_block_others(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only the connection that holds the memory has calls rejected."""
    monkeypatch.setattr(flow_control, "NODE_UNRESERVED_BYTES", 2 * MIB)
    with server.client(window=MIB) as greedy, server.client(window=MIB) as other:
        for stream_id in range(1, 400, 2):
            greedy.send(frame(HEADERS, END_HEADERS, stream_id, greedy.block()))
            greedy.send(frame(DATA, 0, stream_id, message(bytes(16_000))[:-1]))
        greedy.send(frame(DATA, END_STREAM, 399, b"\0"))
        headers, _ = greedy.read_response(399)
        assert (headers["grpc-status"], headers["grpc-message"]) == ("8", grpc_resources.TOO_MANY)
        assert server.grpc.resources.unreserved_request_bytes < 2 * MIB + 20_000
        other.send(other.range_call(1, b"0" * 4000 + b"1"))
        assert other.read_response(1)[0]["grpc-status"] == "0"
