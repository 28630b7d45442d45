"""Arbitrary HTTP/2 on peer connections: frames, headers and messages.

An input is a mode byte and frames. Mode 0 sends them to a node's peer port; mode 1 uses them as the
response to a node's own call. The ``calls`` target covers valid HTTP/2 with invalid messages.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from gevent.server import StreamServer
from hpack import Encoder

from anchor.http2.grpc_framing import (
    RESPONSE_HEADERS,
    CallFailed,
    Status,
    request_headers,
    trailers,
)
from anchor.transport import TransportOptions, codec
from anchor.transport.outgoing import channel as channels
from tests.fuzzing.mutators.http2_frames import mutate_frame
from tests.fuzzing.support.peer_messages import sample_messages
from tests.fuzzing.target import Target, kind_of, require
from tests.fuzzing.targets.calls import METHODS, TracebackCollector, collecting_tracebacks
from tests.fuzzing.targets.grpc_api import labels_of_frames
from tests.support.api.serving import shut_down_writing
from tests.support.etcd.grpc.raw_client import (
    DATA,
    END_HEADERS,
    END_STREAM,
    GOAWAY,
    HEADERS,
    PING,
    PREFACE,
    RESET,
    SETTINGS,
    WINDOW,
    frame,
)
from tests.support.transport.grpc_messages import with_prefix
from tests.support.transport.harness import CLUSTER, incarnation_of, running_network
from tests.support.transport.incoming_caller import Caller

AS_REQUEST, AS_RESPONSE = b"\0", b"\1"
TIMEOUT_SECONDS = 5.0
IDENTIFY = codec.encode_identify(CLUSTER, "a", 1)


class FakePeer:
    """A fake peer that both calls a node and responds to its calls."""

    def __init__(self, port: int, caller: Caller, collector: TracebackCollector) -> None:
        self._port = port
        self._caller = caller
        self._collector = collector
        self._response = b""
        self._server = StreamServer(("127.0.0.1", 0), self._handle_connection)
        self._server.start()
        self._own_caller = Caller(f"127.0.0.1:{self._server.server_port}")

    def fuzz(self, data: bytes) -> set[str]:
        """Use one connection. Declared: CallFailed, HTTP/2 and gRPC errors; no traceback."""
        labels = self._respond_with(data[1:]) if data[:1] == AS_RESPONSE else self._call(data[1:])
        self._collector.check()
        return labels

    def _call(self, frames: bytes) -> set[str]:
        received = b""
        with socket.create_connection(("127.0.0.1", self._port), TIMEOUT_SECONDS) as sock:
            try:
                sock.sendall(PREFACE + frames)
                shut_down_writing(sock)
                while more := sock.recv(1 << 16):
                    received += more
            except ConnectionError:
                pass  # the node may close early
        identification = self._caller.channel.call(channels.IDENTIFY, IDENTIFY, TIMEOUT_SECONDS)
        require(identification, "the next call is not served")
        return set(labels_of_frames(received))

    def _respond_with(self, frames: bytes) -> set[str]:
        self._response = frames
        try:
            response = self._own_caller.channel.call(channels.IDENTIFY, IDENTIFY, TIMEOUT_SECONDS)
        except CallFailed as error:
            require(not error.is_timeout, "the call hangs after the peer closed")
            return {f"answered: {error.status.name} {kind_of(error)}"}
        return {f"answered: {min(len(response).bit_length(), 12)} bits"}

    def _handle_connection(self, sock: Any, _address: object) -> None:
        try:
            sock.recv(1 << 16)
            sock.sendall(self._response)
            sock.shutdown(socket.SHUT_WR)
            while sock.recv(1 << 16):
                pass
        except OSError:
            pass  # the caller may close early

    def close(self) -> None:
        """Close the connection and stop the server."""
        self._own_caller.close()
        self._server.stop()


@contextmanager
def open_target(_recorded: Path | None = None) -> Iterator[Target]:
    """Yield the target, with valid calls and responses as seeds."""
    options = TransportOptions(silence_timeout_ms=60_000)
    with collecting_tracebacks() as collector, running_network("b", options=options) as net:
        net.add_remote("a", 1)
        net.share_members()
        port = int(net.members["b"].address.rpartition(":")[2])
        with (
            closing(Caller(net.members["b"].address)) as caller,
            closing(FakePeer(port, caller, collector)) as peer,
        ):
            yield Target(peer.fuzz, _seeds(), head_bytes=1, mutations=[mutate_frame])


def _seeds() -> list[bytes]:
    greeting = frame(SETTINGS, 0, 0, b"\0\4\0\1\0\0") + frame(WINDOW, 0, 0, b"\0\1\0\0")
    header = codec.header(CLUSTER, "a", incarnation_of("a"), "b", incarnation_of("b"))
    calls = [(METHODS[name], wire) for name, wire in sample_messages(header) if name in METHODS]
    seeds = [AS_REQUEST + greeting + _call(Encoder(), 1, *each) for each in calls]
    encoder = Encoder()
    several = [_call(encoder, 2 * at + 1, *each) for at, each in enumerate(calls[:5])]
    seeds.append(AS_REQUEST + greeting + b"".join(several) + frame(PING, 0, 0, bytes(8)))
    seeds += [
        AS_RESPONSE + greeting + _encode_response(b"yes"),
        AS_RESPONSE + greeting + _encode_response(b"x" * 9000),
    ]
    failed = Encoder().encode(RESPONSE_HEADERS + trailers(Status.UNAVAILABLE, "100 % größer\n"))
    seeds.append(AS_RESPONSE + greeting + frame(HEADERS, END_HEADERS | END_STREAM, 1, failed))
    seeds.append(AS_RESPONSE + greeting + frame(RESET, 0, 1, b"\0\0\0\7"))
    seeds.append(AS_RESPONSE + greeting + frame(GOAWAY, 0, 0, bytes(8) + b"a reason"))
    return seeds


def _call(encoder: Encoder, number: int, path: str, wire: bytes) -> bytes:
    block = encoder.encode(request_headers(path, "h:1", 2.0))
    data = frame(DATA, END_STREAM, number, with_prefix(wire))
    return frame(HEADERS, END_HEADERS, number, block) + data


def _encode_response(message: bytes) -> bytes:
    encoder = Encoder()
    head = frame(HEADERS, END_HEADERS, 1, encoder.encode(RESPONSE_HEADERS))
    tail = frame(HEADERS, END_HEADERS | END_STREAM, 1, encoder.encode(trailers(Status.OK, "")))
    return head + frame(DATA, 0, 1, with_prefix(message)) + tail
