"""Behavior specific to the asyncio client: concurrency, event loops and HTTP framing."""

from __future__ import annotations

import asyncio
import gc
import http.client
import inspect
import re
import selectors
import socket
import time
from asyncio import StreamReader, StreamWriter

import pytest

import anchor.client
from anchor.client import aio
from anchor.client.aio import Client, Unreachable
from anchor.client.aio import client as client_module
from anchor.client.aio.connection import connect
from anchor.client.http.connections import Request, serialize_request
from anchor.client.http.framing import MAX_HEAD_BYTES, MAX_LINE_BYTES, Body, take_head
from tests.support.client.fakes import Act, FakeNode, ReceivedRequest, Reply
from tests.support.plugins.tiers import UNSUPPORTED
from tests.support.stopwatch import Stopwatch


def test_both_clients_have_the_same_methods_and_signatures() -> None:
    assert aio.__all__ == anchor.client.__all__
    not_coroutines = {
        "watch",
        "items",
        "log",
        "diff",
        "config",
        "register",
        "service",
        "set_healthy",
        "ticks",
        "lock",
        "semaphore",
        "election",
        "observe",
    }
    for kind in ("Client", "Watch", "Lock", "Election", "Registration", "Service"):
        one, other = getattr(anchor.client, kind), getattr(aio, kind)
        for name, method in inspect.getmembers(one, inspect.isfunction):
            if name.startswith("_") or name == "forked":
                continue
            same = getattr(other, name)
            if name == "campaign":  # it returns a coroutine that is also a context manager
                assert inspect.signature(same).parameters == inspect.signature(method).parameters
                continue
            assert inspect.signature(same) == inspect.signature(method), name
            assert inspect.iscoroutinefunction(same) == (name not in not_coroutines)


def test_the_methods_that_the_blocking_client_lacks_are_declared_internal() -> None:
    extra = {name for name in dir(aio.Client) if not hasattr(anchor.client.Client, name)}
    declared = re.findall(r"``(\w+)``", aio.Client.__doc__ or "")
    assert declared == sorted(name for name in extra if not name.startswith("_"))


@pytest.mark.system
def test_hundreds_of_concurrent_calls_use_bounded_connections_and_sessions() -> None:

    async def call(node: FakeNode) -> None:
        async with Client(node.endpoint, timeout=120) as client:
            numbers = range(5 * client_module.MAX_CONCURRENT_CALLS)
            await asyncio.gather(*(client.put(f"k{number}", str(number)) for number in numbers))
            values = await asyncio.gather(*(client.get(f"k{number}") for number in numbers))
            assert values == [str(number).encode() for number in numbers]

    with FakeNode() as node:
        asyncio.run(call(node))
        assert node.cluster.applied == 5 * client_module.MAX_CONCURRENT_CALLS
        assert len(node.cluster.sessions) <= client_module.MAX_CONCURRENT_CALLS
        assert (
            len({seen.connection for seen in node.all_seen})
            <= 2 * client_module.MAX_CONCURRENT_CALLS
        )
    gc.collect()


def test_queueing_counts_against_the_timeout_and_reads_bypass_queued_writes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(client_module, "MAX_CONCURRENT_CALLS", 2)

    def script(seen: ReceivedRequest) -> Reply | Act:
        return Act.HANG if seen.method == "PUT" else Act.SERVE

    async def call(node: FakeNode) -> None:
        async with Client(node.endpoint, timeout=5) as client:
            hanging = [asyncio.create_task(client.put("k", "v")) for _ in range(2)]
            await asyncio.sleep(0)  # let them take the two slots
            with Stopwatch() as watch, pytest.raises(Unreachable, match="before sending"):
                await client.put("k", "v", timeout=0.1)
            assert watch.seconds < 2
            assert await client.get("k") is None
            for task in hanging:
                task.cancel()
            await asyncio.wait(hanging)

    with FakeNode(script) as node:
        asyncio.run(call(node))


def test_a_late_event_loop_keeps_an_established_connection() -> None:
    class LateSelector(selectors.DefaultSelector):
        def select(self, timeout=None):
            time.sleep(0.1)  # Thousands of other tasks have run.
            return super().select(timeout)

    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        asyncio.Runner(loop_factory=lambda: asyncio.SelectorEventLoop(LateSelector())) as runner,
    ):
        connection = runner.run(connect(f"127.0.0.1:{listener.getsockname()[1]}", 0.05))
        connection.close()
        with listener.accept()[0] as accepted:
            assert accepted.recv(1) == b""


@pytest.mark.usefixtures("long_discovery_timeout")
def test_client_can_be_used_from_successive_event_loops() -> None:
    with FakeNode() as node:
        client = Client(node.endpoint)
        for number in range(3):
            asyncio.run(client.put("k", str(number)))
        assert asyncio.run(client.get("k")) == b"2"
        asyncio.run(client.close())
        assert {seen.connection for seen in node.seen} == {0}


def test_closing_a_watch_from_another_task_ends_the_iteration() -> None:

    async def close(node: FakeNode) -> list[aio.Change]:
        async with Client(node.endpoint) as client, client.watch() as changes:
            closing = asyncio.get_running_loop().call_later(
                0.1, lambda: tasks.append(asyncio.create_task(changes.close()))
            )
            tasks: list[asyncio.Task[None]] = []
            received = [change async for change in changes]
            await tasks[0]
            closing.cancel()
            return received

    with FakeNode(Act.FALL_SILENT) as node:
        assert asyncio.run(close(node)) == []
    gc.collect()


def test_ipv6_endpoint_is_bracketed_in_the_host_header() -> None:
    serialized = serialize_request("[::1]:8001", Request("GET", "/kv/k"))
    assert b"\r\nHost: [::1]:8001\r\n" in serialized
    requests = []

    async def serve(reader: StreamReader, writer: StreamWriter) -> None:
        requests.append(await reader.readuntil(b"\r\n\r\n"))
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\nConnection: close\r\n\r\nv")
        writer.close()

    async def call() -> None:
        async with await asyncio.start_server(serve, "::1", 0) as server:
            port = server.sockets[0].getsockname()[1]
            async with Client(f"[::1]:{port}", sessions=False) as client:
                assert await client.get("k") == b"v"
            assert f"Host: [::1]:{port}".encode() in requests[0]

    with socket.socket(socket.AF_INET6) as probe:
        try:
            probe.bind(("::1", 0))
        except OSError:
            pytest.skip(f"{UNSUPPORTED}IPv6")
    asyncio.run(call())


# --------------------------------------------------------------------- HTTP

HEAD = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nX-A: b\r\n\r\n"
CHUNKS = b"5\r\nhello\r\n1;a=b\r\n \r\n00A\r\n0123456789\r\n0\r\nX-T: c\r\n\r\n"


def test_chunked_response_parses_at_every_split_point() -> None:
    for size in range(1, len(HEAD + CHUNKS) + 1):
        received, body, parsed = bytearray(), None, b""
        for offset in range(0, len(HEAD + CHUNKS), size):
            received += (HEAD + CHUNKS)[offset : offset + size]
            if body is None and (head := take_head(received, "GET", ended=False)) is not None:
                assert (head.status, head.headers["X-A"]) == (200, "b")
                body = Body(head)
            if body is not None:
                parsed += body.take(received)
        assert body is not None
        assert (parsed, body.ended) == (b"hello 0123456789", True)
        assert not received


def _body(head: bytes) -> Body:
    read = take_head(bytearray(head), "GET", ended=False)
    assert read is not None
    return Body(read)


def test_response_to_head_has_no_chunks() -> None:
    head = take_head(bytearray(HEAD), "HEAD", ended=False)
    assert head is not None
    assert Body(head).ended


def test_truncated_body_is_an_error_unless_it_is_delimited_by_eof() -> None:
    for head, partial in (
        (HEAD, CHUNKS[:-2]),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n", b"ab"),
    ):
        body = _body(head)
        body.take(bytearray(partial))
        with pytest.raises(http.client.IncompleteRead):
            body.end()
    body = _body(b"HTTP/1.1 200 OK\r\n\r\n")
    assert body.take(bytearray(b"ab")) == b"ab"
    body.end()
    assert body.ended


@pytest.mark.parametrize(
    "malformed",
    [
        b"\r\n",
        b"-1\r\n",
        b"0x5\r\n",
        b"5\r\nhello!\r\n",
        b"1" * MAX_LINE_BYTES,
        b"f" * 16 + b"\r\n",
    ],
)
def test_malformed_chunks_are_rejected(malformed: bytes) -> None:
    with pytest.raises((ValueError, http.client.HTTPException)):
        _body(HEAD).take(bytearray(malformed))


def test_head_size_is_limited_and_100_continue_is_skipped() -> None:
    with pytest.raises(http.client.LineTooLong):
        take_head(bytearray(b"HTTP/1.1 200 OK\r\nX: " + b"x" * MAX_HEAD_BYTES), "GET", ended=False)
    received = bytearray(b"HTTP/1.1 100 Continue\r\n\r\n")
    assert take_head(received, "GET", ended=False) is None
    received += HEAD
    assert take_head(received, "GET", ended=False) is not None
    with pytest.raises(http.client.BadStatusLine):
        take_head(bytearray(b"\x00\x04\n"), "GET", ended=False)
