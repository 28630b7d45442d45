"""A TLS response that ends without ``close_notify`` is an error, not a shorter response."""

from __future__ import annotations

import socket
import ssl
import threading
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

import pytest

from anchor.client import Client, Unreachable
from anchor.security.credentials import load
from tests.support.security.pki import create_pki, files_in

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.client.fakes import RecordedSleep

IGNORE_EOF = ssl.OP_IGNORE_UNEXPECTED_EOF
# A proxy may send a body that only the end of the connection delimits (RFC 9112 §6.3).
UNTIL_CLOSE = b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\nhalf"
TRUNCATED = {
    "until close": UNTIL_CLOSE,
    "length": b"HTTP/1.1 200 OK\r\nContent-Length: 8\r\n\r\nhalf",
    "chunked": b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nhalf\r\n",
    "head": b"HTTP/1.1 200 OK\r\nConte",
}


@pytest.fixture(scope="module")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Create a CA and a node certificate."""
    return create_pki(tmp_path_factory.mktemp("secure") / "s", "node1")


@pytest.fixture(autouse=True)
def _lenient_default(monkeypatch: pytest.MonkeyPatch) -> None:
    """Ignore an unexpected EOF by default, as a distribution may."""
    create = ssl.create_default_context

    def lenient(*, cafile: str | None) -> ssl.SSLContext:
        context = create(cafile=cafile)
        context.options |= IGNORE_EOF
        return context

    monkeypatch.setattr(ssl, "create_default_context", lenient)


@contextmanager
def responding(certificates: Path, response: bytes, *, close_notify: bool) -> Iterator[str]:
    """Run a TLS server that sends this response to every request; yield its endpoint."""
    files = files_in(certificates / "node1")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(files.certificate, files.key)
    stopping = threading.Event()

    def serve() -> None:
        while not stopping.is_set():
            with (
                suppress(OSError),  # the client may close first
                listener.accept()[0] as accepted,
                context.wrap_socket(accepted, server_side=True) as connection,
            ):
                with connection.makefile("rb") as request:
                    while request.readline().strip():
                        pass
                connection.sendall(response)
                if close_notify:
                    connection.unwrap()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        server = threading.Thread(target=serve)
        server.start()
        try:
            yield f"https://127.0.0.1:{listener.getsockname()[1]}"
        finally:
            stopping.set()
            socket.create_connection(listener.getsockname()).close()  # ends ``accept``
            server.join()


@pytest.mark.system
@pytest.mark.parametrize("framing", TRUNCATED)
def test_a_truncated_response_is_an_error(
    certificates: Path, framing: str, virtual_sleep: RecordedSleep
) -> None:
    """Anyone on the network can end a TCP connection, but only the server can end TLS."""
    with (
        responding(certificates, TRUNCATED[framing], close_notify=False) as endpoint,
        Client(endpoint, ca=certificates / "ca.crt", timeout=10, sleep=virtual_sleep) as client,
        pytest.raises(Unreachable, match="dropped the connection: closed without"),
    ):
        client.get("k")


@pytest.mark.system
@pytest.mark.parametrize("framing", TRUNCATED)
def test_a_truncated_response_leaves_no_socket_open(
    certificates: Path, framing: str, virtual_sleep: RecordedSleep, monkeypatch: pytest.MonkeyPatch
) -> None:
    sockets = []  # These references keep the garbage collector from closing them.

    class Recorded(ssl.SSLSocket):
        def do_handshake(self) -> None:
            sockets.append(self)
            super().do_handshake()

    monkeypatch.setattr(ssl.SSLContext, "sslsocket_class", Recorded)
    test_a_truncated_response_is_an_error(certificates, framing, virtual_sleep)
    assert {each.fileno() for each in sockets} == {-1}


def test_close_notify_ends_a_response(certificates: Path) -> None:
    """The same bytes are a whole value when the server confirms the end."""
    with (
        responding(certificates, UNTIL_CLOSE, close_notify=True) as endpoint,
        Client(endpoint, ca=certificates / "ca.crt", timeout=60) as client,
    ):
        assert client.get("k") == b"half"


def test_the_contexts_of_a_node_do_not_ignore_an_unexpected_eof(certificates: Path) -> None:
    """A node behaves the same whichever default its Python has."""
    loaded = load(files_in(certificates / "node1"), "node1")
    assert not (loaded.for_nodes.options | loaded.to_nodes.options) & IGNORE_EOF
