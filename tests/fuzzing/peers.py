"""Arbitrary HTTP/2 on peer connections: frames, headers and messages.

An input is a mode byte and frames. Mode 0 sends them to a node's peer port; mode 1 uses them as the
response to a node's own call. The ``calls`` target covers valid HTTP/2 with invalid messages.
"""

from __future__ import annotations

import socket
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING, Any

from gevent.server import StreamServer
from hpack import Encoder

from anchor.transport import TransportOptions, codec
from anchor.transport.outgoing import channel as channels
from anchor.transport.rpc import CallFailed
from anchor.transport.rpc.framing import RESPONSE_HEADERS, request_headers, trailers, with_prefix
from anchor.transport.rpc.status import Status
from tests.api.serving import say_no_more
from tests.etcd.raw import (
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
from tests.fuzzing.calls import METHODS, Complaints, complaints
from tests.fuzzing.conversation import said
from tests.fuzzing.door import understood
from tests.fuzzing.frames import with_another_frame
from tests.fuzzing.target import Target, kind_of, require
from tests.transport.harness import CLUSTER, incarnation_of, running_network
from tests.transport.test_hostile import Caller

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

CALLED, ANSWERED = b"\0", b"\1"
PATIENCE_SECONDS = 5.0
IDENTIFY = codec.encode_identify(CLUSTER, "a", 1)


class Neighbour:
    """A fake peer that both calls a node and responds to its calls."""

    def __init__(self, port: int, caller: Caller, heard: Complaints) -> None:
        self._port = port
        self._caller = caller
        self._complaints = heard
        self._answer = b""
        self._server = StreamServer(("127.0.0.1", 0), self._converse)
        self._server.start()
        self._called = Caller(f"127.0.0.1:{self._server.server_port}")

    def fuzz(self, given: bytes) -> set[str]:
        """Use one connection. Declared: CallFailed, HTTP/2 and gRPC errors; no traceback."""
        seen = self._be_answered(given[1:]) if given[:1] == ANSWERED else self._call(given[1:])
        self._complaints.check()
        return seen

    def _call(self, frames: bytes) -> set[str]:
        received = b""
        with socket.create_connection(("127.0.0.1", self._port), PATIENCE_SECONDS) as sock:
            try:
                sock.sendall(PREFACE + frames)
                say_no_more(sock)
                while more := sock.recv(1 << 16):
                    received += more
            except ConnectionError:
                pass  # the node may close early
        known = self._caller.channel.call(channels.IDENTIFY, IDENTIFY, PATIENCE_SECONDS)
        require(known, "the next call is not served")
        return set(understood(received))

    def _be_answered(self, frames: bytes) -> set[str]:
        self._answer = frames
        try:
            answer = self._called.channel.call(channels.IDENTIFY, IDENTIFY, PATIENCE_SECONDS)
        except CallFailed as error:
            require(not error.is_timeout, "the call hangs after the peer closed")
            return {f"answered: {error.status.name} {kind_of(error)}"}
        return {f"answered: {min(len(answer).bit_length(), 12)} bits"}

    def _converse(self, sock: Any, _address: object) -> None:
        try:
            sock.recv(1 << 16)
            sock.sendall(self._answer)
            sock.shutdown(socket.SHUT_WR)
            while sock.recv(1 << 16):
                pass
        except OSError:
            pass  # the caller may close early

    def close(self) -> None:
        """Close the connection and stop the server."""
        self._called.close()
        self._server.stop()


@contextmanager
def opened(_heard: Path | None = None) -> Iterator[Target]:
    """Yield the target, with valid calls and responses as seeds."""
    options = TransportOptions(silence_timeout_ms=60_000)
    with complaints() as heard, running_network("b", options=options) as net:
        net.add_remote("a", 1)
        net.share_members()
        port = int(net.members["b"].address.rpartition(":")[2])
        with (
            closing(Caller(net.members["b"].address)) as caller,
            closing(Neighbour(port, caller, heard)) as neighbour,
        ):
            yield Target(neighbour.fuzz, _seeds(), head_bytes=1, changes=[with_another_frame])


def _seeds() -> list[bytes]:
    greeting = frame(SETTINGS, 0, 0, b"\0\4\0\1\0\0") + frame(WINDOW, 0, 0, b"\0\1\0\0")
    header = codec.header(CLUSTER, "a", incarnation_of("a"), "b", incarnation_of("b"))
    calls = [(METHODS[name], wire) for name, wire in said(header) if name in METHODS]
    seeds = [CALLED + greeting + _call(Encoder(), 1, *each) for each in calls]
    encoder = Encoder()
    several = [_call(encoder, 2 * at + 1, *each) for at, each in enumerate(calls[:5])]
    seeds.append(CALLED + greeting + b"".join(several) + frame(PING, 0, 0, bytes(8)))
    seeds += [ANSWERED + greeting + _answer(b"yes"), ANSWERED + greeting + _answer(b"x" * 9000)]
    failed = Encoder().encode(RESPONSE_HEADERS + trailers(Status.UNAVAILABLE, "100 % größer\n"))
    seeds.append(ANSWERED + greeting + frame(HEADERS, END_HEADERS | END_STREAM, 1, failed))
    seeds.append(ANSWERED + greeting + frame(RESET, 0, 1, b"\0\0\0\7"))
    seeds.append(ANSWERED + greeting + frame(GOAWAY, 0, 0, bytes(8) + b"a reason"))
    return seeds


def _call(encoder: Encoder, number: int, path: str, wire: bytes) -> bytes:
    block = encoder.encode(request_headers(path, "h:1", 2.0))
    data = frame(DATA, END_STREAM, number, with_prefix(wire))
    return frame(HEADERS, END_HEADERS, number, block) + data


def _answer(message: bytes) -> bytes:
    encoder = Encoder()
    begins = frame(HEADERS, END_HEADERS, 1, encoder.encode(RESPONSE_HEADERS))
    ends = frame(HEADERS, END_HEADERS | END_STREAM, 1, encoder.encode(trailers(Status.OK, "")))
    return begins + frame(DATA, 0, 1, with_prefix(message)) + ends
