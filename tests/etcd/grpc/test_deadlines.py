"""The gRPC server's deadlines. The test moves the server's clock."""

from __future__ import annotations

from contextlib import contextmanager
from unittest.mock import Mock

import gevent
import pytest
from gevent import socket
from gevent.event import Event
from hpack import Encoder

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code
from anchor.etcd.grpc import GrpcServer
from anchor.http2.frames import PREFACE
from tests.support.etcd.grpc.accounting import admit_all, discarding
from tests.support.etcd.grpc.raw_client import (
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    RANGE,
    SETTINGS,
    frame,
    message,
)
from tests.support.waiting import run_until


def head(stream_id, extra=()):
    fields = {":method": "POST", ":scheme": "http", ":path": RANGE, "te": "trailers"}
    block = Encoder().encode([*fields.items(), ("content-type", "application/grpc"), *extra])
    return frame(HEADERS, END_HEADERS, stream_id, block)


@contextmanager
def serving(handle_range, requests):
    """Yield a server that receives these frames in one read, and the client's socket."""
    server = GrpcServer(Mock(spec=["range"], range=handle_range), Mock(), discarding(), admit_all)
    ours, theirs = socket.socketpair()
    # The inner socket does not block.
    client_socket = Mock(socket=ours._sock, flush_soon=lambda writer: writer.flush())
    with ours, theirs, gevent.Timeout(10):
        received = PREFACE + frame(SETTINGS, 0, 0) + requests
        connection = gevent.spawn(server.serve_connection, client_socket, received)
        yield server, theirs
        theirs.close()
        connection.get()


@pytest.mark.parametrize("separate_end_stream", [False, True])
def test_complete_request_is_exempt_from_the_arrival_timeout(*, separate_end_stream: bool) -> None:
    """END_STREAM may arrive in its own frame."""
    started, released = Event(), Event()

    def slow_range(_: pb.RangeRequest) -> pb.RangeResponse:
        started.set()
        released.wait()
        return pb.RangeResponse(kvs=[pb.KeyValue(value=b"found")])

    request = head(1) + frame(DATA, 0 if separate_end_stream else END_STREAM, 1, message(b"k"))
    request += frame(DATA, END_STREAM, 1) if separate_end_stream else b""
    with serving(slow_range, request) as (server, client):
        started.wait()
        server.sweep(60.0)
        released.set()
        received = b""
        while b"found" not in received:
            received += client.recv(10_000)
            assert b"timed out" not in received


@pytest.mark.parametrize(("timeout", "served"), [("3S", 3), ("20S", 10)])
def test_the_wait_behind_earlier_calls_of_a_connection_counts(monkeypatch, timeout, served):
    """Each call takes 1 s of the event loop, so only one runs at a time."""
    ran = []

    def expensive_range(request):
        ran.append(request)
        return pb.RangeResponse()

    for module in "etcd.grpc.connection", "etcd.grpc.server", "admission.control":
        monkeypatch.setattr(f"anchor.{module}.monotonic", lambda: float(len(ran)))
    requests = b"".join(
        head(n, [("grpc-timeout", timeout)]) + frame(DATA, END_STREAM, n, message(b"k"))
        for n in range(1, 20, 2)
    )
    with serving(expensive_range, requests) as (server, _):
        run_until(lambda: sum(count for *_, count in server.status_counts()) == 10)
        assert len(ran) == served
        assert (RANGE, Code.RESOURCE_EXHAUSTED, 10 - served) in server.status_counts()
