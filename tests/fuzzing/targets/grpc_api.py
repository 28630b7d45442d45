"""Arbitrary HTTP/2 from an etcd client, sent to a real server.

The mutations cover frames, HPACK headers, gRPC messages and their contents. The responses must be
valid at all of these layers, and the server must log no error.
"""

from __future__ import annotations

import random
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from google.protobuf.message import Message
from hpack import Decoder, Encoder, HPACKError

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.methods import METHODS
from tests.fuzzing.mutators.http2_frames import mutate_frame, parse
from tests.fuzzing.target import Finding, Target, require
from tests.fuzzing.targets.requests import exchange
from tests.support.api.both_parsers import fast_request
from tests.support.api.serving import Server
from tests.support.etcd.grpc.raw_client import (
    DATA,
    END_HEADERS,
    END_STREAM,
    GOAWAY,
    HEADERS,
    PING,
    PREFACE,
    SETTINGS,
    WINDOW,
    frame,
)
from tests.support.etcd.random_requests import RequestGenerator

INPUTS_PER_SERVER = (
    5000  # the server is restarted after this many inputs, because its state only grows
)
DRAWN = 150
STREAM_REQUESTS: list[Message] = [
    pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"a", range_end=b"b", prev_kv=True)),
    pb.WatchRequest(
        create_request=pb.WatchCreateRequest(key=b"a", start_revision=1, fragment=True)
    ),
    pb.WatchRequest(cancel_request=pb.WatchCancelRequest(watch_id=0)),
    pb.WatchRequest(progress_request=pb.WatchProgressRequest()),
    pb.LeaseKeepAliveRequest(ID=1),
]


def encode_calls(*requests: Message) -> bytes:
    """Encode the requests as consecutive gRPC calls on one connection."""
    encoder = Encoder()
    encoded = frame(SETTINGS, 0, 0) + frame(WINDOW, 0, 0, (1 << 20).to_bytes(4, "big"))
    for number, request in enumerate(requests):
        path = next(path for path, call in METHODS.items() if call.request_type is type(request))
        wire = request.SerializeToString()
        headers = {
            ":method": "POST",
            ":scheme": "http",
            ":path": path,
            ":authority": "h:1",
            "content-type": "application/grpc",
            "te": "trailers",
            "grpc-timeout": "2S",
        }
        block = encoder.encode(headers.items())
        encoded += frame(HEADERS, END_HEADERS, 2 * number + 1, block)
        message = b"\0" + len(wire).to_bytes(4, "big") + wire
        encoded += frame(DATA, END_STREAM, 2 * number + 1, message)
    return encoded


def _seeds() -> list[bytes]:
    generator, rng = RequestGenerator(random.Random(1)), random.Random(2)
    drawn: list[Message] = [generator.draw() for _ in range(DRAWN)]
    drawn += [*STREAM_REQUESTS, *(call.request_type() for call in METHODS.values())]
    singly = [encode_calls(each) for each in drawn]
    return [*singly, *(encode_calls(*rng.sample(drawn, 5)) for _ in range(DRAWN))]


class Client:
    """Sends inputs to a server that it restarts periodically."""

    def __init__(self) -> None:
        self._server: Server | None = None
        self._tried = 0
        self._logged = 0

    def fuzz(self, data: bytes) -> set[str]:
        """Send one connection's bytes. Declared: gRPC statuses, and GOAWAY (RFC 9113 §7)."""
        server = self._current_server()
        received = exchange(server, PREFACE + data)
        alive = server.exchange(fast_request("GET", "none")).status
        require(alive in {200, 404}, "the next client is not served", alive)
        fresh = server.log[self._logged :]
        self._logged += len(fresh)
        has_error = any("ERROR" in line or "Traceback" in line for line in fresh)
        require(not has_error, *fresh, "in the log")
        return set(labels_of_frames(received))

    def _current_server(self) -> Server:
        self._tried += 1
        if self._server is None or self._tried % INPUTS_PER_SERVER == 0:
            self.close()
            self._server, self._logged = Server(), 0
        return self._server

    def close(self) -> None:
        """Stop the server."""
        if self._server is not None:
            self._server.stop()


def labels_of_frames(received: bytes) -> Iterator[str]:
    """Yield outcome labels for the received frames. Raise Finding if they are invalid."""
    frames, rest = parse(received)
    require(not rest, "truncated frame", rest[:100])
    decoder = Decoder()
    for kind, flags, number, content in frames:
        require(number == 0 or number % 2, "server-initiated stream", number)
        if kind == HEADERS:
            require(flags & END_HEADERS, "unexpected CONTINUATION")
            try:
                fields = dict(decoder.decode(content, raw=True))
            except HPACKError as error:
                raise Finding(f"invalid HPACK; {error}") from None
            yield f"{fields.get(b':status')!r} {fields.get(b'grpc-status')!r}"
        elif kind == GOAWAY:
            yield f"GOAWAY {int.from_bytes(content[4:8], 'big')}"
        elif kind == DATA:
            yield f"{min(len(content).bit_length(), 12)} bits of data"
        else:
            require(kind in {3, SETTINGS, PING, WINDOW}, "a frame that no server sends", kind)
            yield f"frame {kind}"


@contextmanager
def open_target(_recorded: Path | None = None) -> Iterator[Target]:
    """Yield the target, with single and multiple calls of all kinds as seeds."""
    client = Client()
    try:
        yield Target(client.fuzz, _seeds(), mutations=[mutate_frame])
    finally:
        client.close()
