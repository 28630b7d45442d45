"""``TlsStream`` behaves like a non-blocking socket."""

from __future__ import annotations

import random
import socket
import ssl
import struct
from collections.abc import Iterator
from pathlib import Path

import gevent
import pytest
from gevent import socket as green

from anchor.security.credentials import TlsContexts, load
from anchor.security.tls import RECORD_BYTES, TlsStream
from anchor.security.tls_handshake import run_handshake
from tests.support.security.pki import create_pki, files_in

Pair = tuple[TlsStream, ssl.SSLSocket]


def native_socket(sock: green.socket) -> socket.socket:
    """Return the native socket inside a gevent socket."""
    native: socket.socket = getattr(sock, "_sock")  # noqa: B009 - not in the type stubs
    return native


@pytest.fixture(scope="module", name="contexts")
def credentials_of_node1(tmp_path_factory: pytest.TempPathFactory) -> TlsContexts:
    """Create the credentials once per module."""
    directory: Path = tmp_path_factory.mktemp("secure") / "s"
    return load(files_in(create_pki(directory, "node1") / "node1"), "node1")


@pytest.fixture(params=["TLSv1.2", "TLSv1.3"])
def pair(contexts: TlsContexts, request: pytest.FixtureRequest) -> Iterator[Pair]:
    """Yield a ``TlsStream`` connected to a blocking ``ssl.SSLSocket``."""
    ours, theirs = green.socketpair()
    context = contexts.to_nodes
    context.maximum_version = getattr(ssl.TLSVersion, request.param.replace(".", "_"))

    def serve() -> TlsStream:
        handshake = run_handshake(ours, contexts.for_nodes, ours.recv(RECORD_BYTES))
        return handshake.into_stream(native_socket(ours))[0]

    serving = gevent.spawn(serve)
    native = socket.socket(fileno=theirs.detach())
    native.setblocking(True)
    client = gevent.get_hub().threadpool.apply(context.wrap_socket, (native,))
    assert client.version() == request.param
    stream = serving.get()
    # Python 3.14 leaves a socket's EPIPE in OpenSSL's error queue of the thread, and raises it for
    # the next connection. Creating a connection clears the queue, but these were created elsewhere.
    context.wrap_bio(ssl.MemoryBIO(), ssl.MemoryBIO())
    yield stream, client
    stream.close()
    client.close()


def test_partial_sends_deliver_all_data(pair: Pair) -> None:
    stream, client = pair
    stream.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 8 << 10)
    rng = random.Random(7)
    payload = rng.randbytes(3 << 20)
    received = bytearray()

    def receive() -> None:
        while len(received) < len(payload):
            received.extend(client.recv(rng.randrange(1, 60_000)))

    receiver = gevent.get_hub().threadpool.spawn(receive)
    sent = stopped = 0
    while sent < len(payload):
        chunk = payload[sent : sent + rng.choice([1, 2, 100, 70_000, 400_000])]
        try:
            accepted = stream.send(chunk)
        except BlockingIOError:
            accepted = 0
        stopped += accepted < len(chunk)
        sent += accepted
        if accepted < len(chunk):
            gevent.socket.wait_write(stream.fileno())
    receiver.get()
    assert received == payload
    assert stopped > 10


def test_recv_leaves_no_buffered_data_that_poll_would_miss(pair: Pair) -> None:
    stream, client = pair
    for number in range(100):
        client.sendall(b"%03d" % number)
    received = b""
    while len(received) < 300:
        gevent.socket.wait_read(stream.fileno(), timeout=5)
        try:
            received += stream.recv(50)
        except BlockingIOError:
            continue
    assert received == b"".join(b"%03d" % number for number in range(100))


def test_a_partial_record_would_block(pair: Pair) -> None:
    stream, client = pair
    client.sendall(b"x" * 10_000)
    with pytest.raises(BlockingIOError):
        stream.recv(5_000)
    assert stream.recv(1 << 16) == b"x" * 10_000


def test_a_clean_close_sends_close_notify(pair: Pair) -> None:
    stream, client = pair
    client.suppress_ragged_eofs = False  # type: ignore[attr-defined]
    stream.send(b"all")
    stream.close()
    assert client.recv(100) == b"all"
    assert client.recv(100) == b""


def test_a_reset_sends_no_close_notify(pair: Pair) -> None:
    """Otherwise a truncated response would look complete."""
    stream, client = pair
    client.suppress_ragged_eofs = False  # type: ignore[attr-defined]
    stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    stream.send(b"half")
    stream.close()
    assert client.recv(100) == b"half"
    with pytest.raises(OSError):  # noqa: PT011 - a reset, or EOF without close_notify
        client.recv(100)


def test_data_after_close_notify_is_discarded(pair: Pair) -> None:
    """An attacker on the path could have added it."""
    stream, client = pair
    client.sendall(b"last")
    client.settimeout(0.05)
    with pytest.raises(TimeoutError):  # it waits for our close_notify
        client.unwrap()
    raw = socket.socket(fileno=client.detach())
    raw.sendall(b"GET /kv/secret HTTP/1.1\r\n\r\n")
    assert stream.recv(100) == b"last"
    gevent.socket.wait_read(stream.fileno(), timeout=5)
    assert stream.recv(100) == b""
    raw.close()


def test_a_modified_record_breaks_the_connection_with_an_alert(pair: Pair) -> None:
    stream, client = pair
    raw = socket.socket(fileno=client.detach())
    raw.sendall(b"\x17\x03\x03\x00\x20" + b"?" * 32)
    gevent.socket.wait_read(stream.fileno(), timeout=5)
    with pytest.raises(ssl.SSLError):
        stream.recv(100)
    assert raw.recv(100)
    raw.close()
