"""The gRPC server's deadlines. The test moves the server's clock."""

from __future__ import annotations

from typing import Any
from unittest.mock import Mock

import gevent
import pytest
from gevent import socket
from gevent.event import Event
from hpack import Encoder

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.grpc import GrpcServer
from anchor.http2.frames import PREFACE
from tests.etcd.grpc.accounting import admit_all, discarding
from tests.etcd.grpc.raw_client import (
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    RANGE,
    SETTINGS,
    frame,
    message,
)


@pytest.mark.parametrize("separate_end_stream", [False, True])
def test_complete_request_is_exempt_from_the_arrival_timeout(*, separate_end_stream: bool) -> None:
    """END_STREAM may arrive in its own frame."""
    started, released = Event(), Event()

    def slow_range(_: pb.RangeRequest) -> pb.RangeResponse:
        started.set()
        released.wait()
        return pb.RangeResponse(kvs=[pb.KeyValue(value=b"found")])

    fields = {":method": "POST", ":scheme": "http", ":path": RANGE, "te": "trailers"}
    block = Encoder().encode((fields | {"content-type": "application/grpc"}).items())
    request = frame(HEADERS, END_HEADERS, 1, block)
    request += frame(DATA, 0 if separate_end_stream else END_STREAM, 1, message(b"k"))
    request += frame(DATA, END_STREAM, 1) if separate_end_stream else b""

    server = GrpcServer(Mock(spec=["range"], range=slow_range), Mock(), discarding(), admit_all)
    ours, theirs = socket.socketpair()
    gevent_socket: Any = ours  # its inner socket does not block
    client_socket = Mock(socket=gevent_socket._sock, flush_soon=lambda writer: writer.flush())
    with ours, theirs, gevent.Timeout(10):
        serving = gevent.spawn(
            server.serve_connection, client_socket, PREFACE + frame(SETTINGS, 0, 0) + request
        )
        started.wait()
        server.sweep(60.0)
        released.set()
        received = b""
        while b"found" not in received:
            received += theirs.recv(10_000)
            assert b"timed out" not in received
        theirs.close()
        serving.get()
