"""Large responses follow the client's windows and its socket, and leave little when it stalls."""

import random
from contextlib import ExitStack
from unittest.mock import Mock

import gevent
import pytest

from anchor.etcd.grpc import GrpcServer, writer
from anchor.etcd.responses.chunked import ChunkedMessage
from anchor.node.reads.context import ReadContext
from anchor.node.reads.stream import CHUNK_BYTES, ResponseStream
from tests.etcd.grpc.raw_client import DATA, END_STREAM, HEADERS, RESET, frame
from tests.etcd.grpc.test_slow_clients import Server, until

BODY = random.Random(0).randbytes(3 << 20)
MESSAGE = b"\0" + len(BODY).to_bytes(4, "big") + BODY


class Service:
    """Returns BODY in blocks of random sizes, which differ whenever they are read again."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.contexts = []

    def range(self, _request):
        self.contexts.append(ReadContext())
        stream = ResponseStream(self.contexts[-1], [BODY[:10], b"", self._blocks, BODY[-10:]])
        return ChunkedMessage(len(BODY), stream, stream.close, stream.feed)

    def _blocks(self, position):
        start = position or 10
        while start < len(BODY) - 10:
            end = min(start + self.random.choice([1, 300, 70_000, 600_000]), len(BODY) - 10)
            yield end, BODY[start:end]
            start = end


def serve(seed=0):
    server = Server()
    server.service = Service(seed)
    server.grpc = GrpcServer(server.service, Mock())
    server.flush_soon = lambda each: gevent.get_hub().loop.run_callback(each.flush)
    return server


@pytest.fixture(autouse=True)
def _timeout():
    with gevent.Timeout(30):
        yield


@pytest.fixture
def backlogs(monkeypatch):
    """The sizes of the output that sockets did not accept."""
    sizes, write_backlog = [], writer.ResponseWriter._write_backlog

    def record(self, data):
        sizes.append(len(data))
        write_backlog(self, data)

    monkeypatch.setattr(writer.ResponseWriter, "_write_backlog", record)
    # Time slices must not cut the bursts short.
    monkeypatch.setattr("anchor.system.yielding.SLICE_SECONDS", 60)
    monkeypatch.setattr("anchor.system.yielding.YIELD_INTERVAL_SECONDS", 60)
    monkeypatch.setattr("anchor.system.yielding.CONTENTION_SECONDS", -1)
    return sizes


@pytest.mark.parametrize("window", [20_000, 100_000, 700_000, 1 << 30])
def test_a_response_is_intact_and_within_the_window_even_if_it_is_suspended(window):
    server, received = serve(window), bytearray()
    with server.client(window) as client:
        client.send(client.range_call(1))
        allowed = window
        for kind, flags, _, content in client.frames():
            if kind == HEADERS and flags & END_STREAM:
                break
            received += content if kind == DATA else b""
            assert len(received) <= allowed
            if len(received) == allowed:
                server.service.contexts[0].close()
                client.open_window(1, window)
                allowed += window
    assert received == MESSAGE
    assert server.grpc.resources.long_burst_owner is None


def test_a_call_that_stalls_after_a_burst_holds_one_chunk():
    server = serve()
    with server.client(window=1_000_000) as client:
        client.send(client.range_call(1))
        received = 0
        while received < 1_000_000:
            received += client.ping()
        (connection,) = server.grpc._connections
        until(lambda: connection.blocked)
        assert len(connection.calls[1].unsent.obj) <= CHUNK_BYTES


def test_only_one_stalled_connection_keeps_a_long_burst(backlogs):
    server = serve()
    resources = server.grpc.resources
    with ExitStack() as stack:
        for count in range(1, 5):
            client = stack.enter_context(server.client(window=1 << 30))
            client.send(client.range_call(1))
            until(lambda count=count: len(backlogs) == count)
            client.send(frame(RESET, 0, 1, bytes(4)))  # The backlog outlives its call.
        assert 450 << 10 < backlogs[0] < 1220 << 10
        assert max(backlogs[1:]) < 450 << 10
    until(lambda: resources.long_burst_owner is None and not resources.responses.used_bytes)
