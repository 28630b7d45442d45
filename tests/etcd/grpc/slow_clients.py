"""A gRPC server in the test's process, and a client that controls when it reads."""

from __future__ import annotations

import struct
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from unittest.mock import Mock

import gevent
from gevent import socket
from hpack import Decoder, Encoder

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, server_error
from anchor.etcd.grpc import GrpcServer
from anchor.etcd.responses.chunked import ChunkedMessage
from tests.support.etcd.grpc.accounting import admit_all, discarding
from tests.support.etcd.grpc.raw_client import (
    DATA,
    PING,
    PREFACE,
    SETTINGS,
    WINDOW,
    RawClient,
    frame,
)

MIB = 1 << 20
CHUNK = b"x" * (64 << 10)


class Service:
    """Returns ``chunks-N`` as N chunks, and a key N as a message of N bytes.

    It answers ``late-N`` like N, but only after the server has handled the received frames.
    """

    def __init__(self) -> None:
        self.pulled = self.closed = self.executed = 0

    def range(self, request: pb.RangeRequest) -> ChunkedMessage | bytes:
        self.executed += 1
        kind, _, count = request.key.rpartition(b"-")
        if kind == b"late":
            gevent.idle()
        if kind in (b"", b"late"):
            return bytes(int(count))
        return ChunkedMessage(int(count) * len(CHUNK), self._chunks(kind, int(count)), self._close)

    def delete_range(self, request: pb.RangeRequest) -> ChunkedMessage | bytes:
        return self.range(request)

    def _chunks(self, kind: bytes, count: int) -> Iterator[bytes]:
        for _ in range(count):
            self.pulled += 1
            yield CHUNK
            if kind == b"fails":
                raise server_error(Code.OUT_OF_RANGE, "compacted")
            if kind == b"short":
                return

    def _close(self) -> None:
        self.closed += 1


class Client(RawClient):
    """A raw client on one end of a socket pair."""

    def __init__(self, sock: Any, window: int) -> None:
        self.sock, self._buffer = sock, b""
        self.encoder, self.decoder = Encoder(), Decoder()
        self.send(PREFACE + frame(SETTINGS, 0, 0, struct.pack(">HL", 4, window)))
        self.open_window(0, 1 << 30)

    def open_window(self, stream_id: int, size: int) -> None:
        self.send(frame(WINDOW, 0, stream_id, struct.pack(">L", size)))

    def ping(self) -> int:
        """Return the number of DATA bytes that arrive before the acknowledgement of a PING."""
        self.send(frame(PING, 0, 0, bytes(8)))
        received = 0
        for kind, _, _, content in self.frames():
            if kind == PING:
                break
            received += len(content) if kind == DATA else 0
        return received


class Server:
    """A gRPC server whose clock only the test advances."""

    def __init__(self) -> None:
        self.service = Service()
        service: Any = self.service
        self.grpc = GrpcServer(service, Mock(), discarding(), admit_all)

    @contextmanager
    def client(self, window: int) -> Iterator[Client]:
        """Connect a client with this initial stream window."""
        ours, theirs = socket.socketpair()
        gevent_socket: Any = ours  # its inner socket does not block
        self.client_socket = client_socket = Mock(
            socket=gevent_socket._sock,
            send=lambda data, **_: ours.sendall(data),
            flush_soon=lambda each: each.flush(),
        )
        with ours:
            with theirs:
                client = Client(theirs, window)
                serving = gevent.spawn(self.grpc.serve_connection, client_socket, ours.recv(1000))
                yield client
            serving.get()
