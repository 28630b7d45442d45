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
from anchor.transport.rpc.http2 import PREFACE
from tests.etcd.raw import DATA, END_HEADERS, END_STREAM, HEADERS, RANGE, SETTINGS, frame, message


@pytest.mark.parametrize("separate_end_stream", [False, True])
def test_complete_request_is_exempt_from_the_arrival_timeout(*, separate_end_stream: bool) -> None:
    """END_STREAM may arrive in its own frame."""
    asked, found = Event(), Event()

    def look_for_long(_: pb.RangeRequest) -> pb.RangeResponse:
        asked.set()
        found.wait()
        return pb.RangeResponse(kvs=[pb.KeyValue(value=b"found")])

    fields = {":method": "POST", ":scheme": "http", ":path": RANGE, "te": "trailers"}
    block = Encoder().encode((fields | {"content-type": "application/grpc"}).items())
    question = frame(HEADERS, END_HEADERS, 1, block)
    question += frame(DATA, 0 if separate_end_stream else END_STREAM, 1, message(b"k"))
    question += frame(DATA, END_STREAM, 1) if separate_end_stream else b""

    door = GrpcServer(Mock(spec=["range"], range=look_for_long), Mock())
    ours, theirs = socket.socketpair()
    below: Any = ours  # its inner socket does not block
    line = Mock(socket=below._sock, flush_soon=lambda speaker: speaker.flush())
    with ours, theirs, gevent.Timeout(10):
        life = gevent.spawn(door.serve_connection, line, PREFACE + frame(SETTINGS, 0, 0) + question)
        asked.wait()
        door.sweep(60.0)
        found.set()
        heard = b""
        while b"found" not in heard:
            heard += theirs.recv(10_000)
            assert b"timed out" not in heard
        theirs.close()
        life.get()
