"""Fake nodes on real sockets, with scripted responses or those of a ``FakeCluster``."""

from __future__ import annotations

import contextlib
import enum
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from io import BufferedIOBase
from itertools import chain, repeat
from socketserver import TCPServer
from types import TracebackType
from typing import Self

import pytest

from anchor.client import Client, ClientError
from tests.support.client.fake_cluster import FakeCluster, is_for_a_hint
from tests.support.client.replies import ReceivedRequest, Reply, json_reply, problem
from tests.support.ports import free_ports

__all__ = ["Act", "FakeCluster", "FakeNode", "ReceivedRequest", "Reply", "json_reply", "problem"]


class Act(enum.Enum):
    """A scripted behavior other than sending a fixed reply."""

    SERVE = "respond as the cluster does"
    LOSE = "apply the request, then close the connection without responding"
    CLOSE = "close the connection"
    HANG = "send nothing until the test ends"
    TRUNCATE = "send less than the Content-Length"
    CUT_HEAD = "close the connection in the middle of a 200 response head"
    GARBAGE = "send bytes that are not HTTP"
    DRIP_HEAD = "trickle an endless response head"
    DRIP_BODY = "trickle the response body"
    FALL_SILENT = "send the head, then nothing until the test ends"
    INTERIM = "send interim responses before the value v, as a proxy may"


PARTIAL_RESPONSES: dict[Act, bytes] = {
    Act.CUT_HEAD: b"HTTP/1.1 200 OK\r\nContent-Le",
    Act.GARBAGE: b"\x00\x00\x12\x04\n",
    Act.DRIP_HEAD: b"HTTP/1.1 200 OK\r\nX-Long: ",
    Act.DRIP_BODY: b"HTTP/1.1 200 OK\r\nContent-Length: 60000\r\n\r\n",
    Act.FALL_SILENT: b"HTTP/1.1 200 OK\r\nX-Revision: 1\r\nContent-Length: 60000\r\n\r\n",
    Act.INTERIM: (
        b"HTTP/1.1 102 Processing\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n"
        b"HTTP/1.1 200 OK\r\nX-Revision: 1\r\nContent-Length: 1\r\n\r\nv"
    ),
}
DRIP_SECONDS = 0.05

Script = Callable[[ReceivedRequest], Reply | Act]


@dataclass
class _Sequence:
    """A script that gives these replies in order, and serves background requests normally."""

    replies: Iterator[Reply | Act]

    def __call__(self, seen: ReceivedRequest) -> Reply | Act:
        reply = Act.SERVE if _is_background(seen) else next(self.replies, None)
        assert reply is not None, f"the script has no reply left for {seen.method} {seen.target}"
        return reply


def repeating_last(*replies: Reply | Act) -> Iterator[Reply | Act]:
    """Return an endless script, for a client whose number of requests depends on timing."""
    return chain(replies, repeat(replies[-1]))


class _Server(ThreadingHTTPServer):
    """Records handler exceptions, except for clients that disconnect."""

    daemon_threads = True
    # The same backlog as a node's. With the default of 5, most of 100 simultaneous connections are
    # dropped and retried after 1, 3 and 7 s.
    request_queue_size = 2048

    def __init__(self, address: tuple[str, int], handler: type[BaseHTTPRequestHandler]) -> None:
        super().__init__(address, handler)
        self.errors: list[str] = []

    def server_bind(self) -> None:
        """Skip the reverse lookup of the address, which takes 35 s on GitHub's Macs."""
        TCPServer.server_bind(self)

    def handle_error(self, *_: object) -> None:
        """Record the current exception."""
        error = sys.exception()
        if not isinstance(error, OSError):
            self.errors.append(repr(error))


class FakeNode:
    """A context manager that serves on a free port, by default as a single-node cluster.

    ``script`` is a Reply, an Act, an iterable of them, or a function. Unless it is a function,
    background requests (sessions and ``/status``) are served normally. ``seen`` omits those
    requests.
    """

    def __init__(
        self,
        script: Script | Iterable[Reply | Act] | Reply | Act | None = None,
        *,
        cluster: FakeCluster | None = None,
        node_id: str = "n1",
    ) -> None:
        self.all_seen: list[ReceivedRequest] = []
        self.cluster = cluster or FakeCluster()
        self.node_id = node_id
        self.script: Script = _as_script(script)
        self._stopped = threading.Event()
        self._sockets: list[socket.socket] = []
        # The kernel could choose a port that an earlier test's client is still retrying.
        self._server = _Server(("127.0.0.1", free_ports(1)[0]), self._handler())
        self._thread = threading.Thread(target=self._server.serve_forever, args=(0.01,))

    @property
    def endpoint(self) -> str:
        """The listen address."""
        host, port = self._server.server_address[:2]
        return f"{host!s}:{port}"

    @property
    def store(self) -> dict[str, bytes]:
        """The current values by request target."""
        return {target: entry.value for target, entry in self.cluster.entries.items()}

    @property
    def seen(self) -> list[ReceivedRequest]:
        """The received requests, without background requests."""
        return [seen for seen in self.all_seen if not _is_background(seen)]

    @property
    def methods(self) -> list[str]:
        """The methods of the requests in ``seen``."""
        return [seen.method for seen in self.seen]

    @property
    def sequences(self) -> list[tuple[str, str]]:
        """The session ID and sequence number of each received write."""
        return [
            (seen.headers["X-Session"], seen.headers["X-Sequence"])
            for seen in self.seen
            if "X-Session" in seen.headers
        ]

    def stop(self) -> None:
        """Close the port and all connections, as when a process is killed."""
        self._stopped.set()
        self._server.shutdown()
        self._thread.join()
        self._server.server_close()
        for each in self._sockets:
            with contextlib.suppress(OSError):  # already closed
                each.shutdown(socket.SHUT_RDWR)

    def __enter__(self) -> Self:
        self._thread.start()
        self.cluster.addresses[self.node_id] = self.endpoint
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if self._thread.is_alive():
            self.stop()
        assert not self._server.errors, self._server.errors

    def _reply(self, seen: ReceivedRequest) -> Reply | Act:
        reply = self.script(seen)
        if reply is Act.SERVE or reply is Act.LOSE:
            response = self.cluster.handle(seen, self.node_id)
            return response if reply is Act.SERVE else Act.CLOSE
        if reply is Act.HANG:
            self._stopped.wait()
        return reply

    def _handler(self) -> type[BaseHTTPRequestHandler]:
        fake = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            disable_nagle_algorithm = True  # avoids a 40 ms delayed-ACK stall per body
            number = 0

            def setup(self) -> None:
                super().setup()
                self.number = len(fake._sockets)
                fake._sockets.append(self.connection)

            def log_message(self, *_: object) -> None:
                """Suppress the access log."""

            def _serve(self) -> None:
                body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                seen = ReceivedRequest(
                    self.command, self.path, body, dict(self.headers), self.number
                )
                fake.all_seen.append(seen)
                reply = fake._reply(seen)
                if isinstance(reply, Act):
                    _send_partial(reply, self.wfile, fake._stopped)
                if isinstance(reply, Act) and reply is not Act.TRUNCATE:
                    self.close_connection = True
                    return
                truncated = isinstance(reply, Act)
                response = Reply(body=b"12") if isinstance(reply, Act) else reply
                self.send_response(response.status)
                for name, value in response.headers.items():
                    self.send_header(name, value)
                self.send_header("Content-Length", str(len(response.body) + 5 * truncated))
                self.end_headers()
                self.wfile.write(response.body)
                self.close_connection = self.close_connection or truncated

            do_GET = do_PUT = do_POST = do_DELETE = _serve  # noqa: N815 - http.server's names

        return Handler


def _send_partial(act: Act, output: BufferedIOBase, stopped: threading.Event) -> None:
    """Send the partial response for an Act."""
    output.write(PARTIAL_RESPONSES.get(act, b""))
    if act is Act.FALL_SILENT:
        stopped.wait()
    while act in {Act.DRIP_HEAD, Act.DRIP_BODY} and not stopped.wait(DRIP_SECONDS):
        output.write(b"x")


def _as_script(script: Script | Iterable[Reply | Act] | Reply | Act | None) -> Script:
    """Convert a list of replies, a single reply or None to a script function."""
    if script is None:
        return lambda _: Act.SERVE
    if isinstance(script, Reply | Act):
        always = script
        return lambda seen: Act.SERVE if _is_background(seen) else always
    if isinstance(script, Iterable):
        return _Sequence(iter(script))
    return script


def _is_background(seen: ReceivedRequest) -> bool:
    is_session = seen.target.startswith("/sessions")
    return (
        seen.target.partition("?")[0] in {"/status", "/readyz", "/whoami"}
        or is_session
        or is_for_a_hint(seen)
    )


class RecordedSleep:
    """Records a client's backoff sleeps, and passes them to a replacement ``sleep``."""

    def __init__(self, sleep: Callable[[float], None]) -> None:
        self.seconds: list[float] = []
        self._sleep = sleep

    def __call__(self, seconds: float) -> None:
        self.seconds.append(seconds)
        self._sleep(seconds)


class SuspendableMachine:
    """Simulates system suspend by advancing only CLOCK_BOOTTIME."""

    def __init__(self) -> None:
        self._slept_seconds = 0.0
        self._read = time.clock_gettime

    def clock_gettime(self, which: int) -> float:
        """A replacement for ``time.clock_gettime``."""
        return self._read(which) + self._slept_seconds * (which == time.CLOCK_BOOTTIME)

    def sleep(self, seconds: float) -> None:
        """Simulate a suspend of this duration."""
        self._slept_seconds += seconds


def error_of(client: Client) -> str:
    """Return the error of a failing ``get``, and check that it is one line without a token."""
    client.patience = 0.1
    with client, pytest.raises(ClientError) as caught:
        client.get("k")
    text = str(caught.value)
    assert "\n" not in text
    assert "anchor_" not in text
    return text
