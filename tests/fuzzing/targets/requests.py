"""Arbitrary HTTP/1 bytes, sent over a socket to a real server.

Two servers get the same bytes: a normal one, and one without the fast path. Their responses must be
valid HTTP, contain only declared errors, and be equal.
"""

from __future__ import annotations

import socket
import time
import zlib
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.fuzzing.support.http_responses import Response, parse_responses
from tests.fuzzing.target import Target, require
from tests.support.api.both_parsers import SAME_ON_BOTH, fast_request, request
from tests.support.api.http_samples import FIELDS, LINES
from tests.support.api.serving import Client, Server, serving

TIMEOUT_SECONDS = 20.0
PAUSE_SECONDS = 0.002
MEMBER = b'{"id": "n2", "addr": "h:1", "http_addr": "h:2", "voter": true}'


def _with_body(method: str, target: str, body: bytes) -> bytes:
    return request(method, target, f"Content-Length: {len(body)}") + body


CHUNKED = (
    request("PUT", "/kv/k", "Transfer-Encoding: chunked") + b"3\r\nabc\r\n2;x=y\r\nde\r\n0\r\n\r\n"
)
SEEDS = [
    *(payload for payload in SAME_ON_BOTH if b"/bug" not in payload),
    fast_request("PUT", "k", b"value") + fast_request("GET", "k") + request("GET", "/status"),
    fast_request("DELETE", "k") + fast_request("GET", "k"),
    CHUNKED + fast_request("GET", "k", None, "Connection: close") + fast_request("GET", "k"),
    request("PUT", "/kv/k", "Expect: 100-continue", "Content-Length: 3") + b"abc",
    *(_with_body("POST", path, MEMBER) for path in ("/join", "/remove", "/members/n2/promote")),
    _with_body("POST", "/members", b'{"members": [' + MEMBER + b'], "force": true}'),
    _with_body("POST", "/leader", b'{"id": "n2"}'),
    _with_body("POST", "/sessions", b'{"ttl_seconds": 60}') + request("GET", "/leader"),
    request("GET", "/members") + request("HEAD", "/snapshot") + request("GET", "/livez"),
    request("GET", "/events?since=1&wait=0.01") + request("GET", "/readyz?verbose"),
    b"GET /kv/k HTTP/1.0\r\n\r\n",
    request("OPTIONS", "*") + request("CONNECT", "h:1"),
]  # fmt: skip
TOKENS = [line + b"\r\n" for line in [*LINES, *FIELDS]]
TOKENS += [b"\r\n", b"\n", b"\r", b"\0", b" ", b":", b"HTTP/1.0", b"HTTP/2.0", b"0\r\n\r\n", b"%"]
TOKENS += [b"Transfer-Encoding: identity, chunked\r\n", b"ffffffffffffffff\r\n", b"A: b\r\n" * 101]


class SlowPathServer(Server):
    """A server without the fast path."""

    program = "tests.fuzzing.support.slow_path_server"


class ServerPair:
    """Sends each input to two servers and compares their responses."""

    def __init__(self, first: Server, second: Server) -> None:
        self._servers = (first, second)
        self._logged = [0, 0]

    def fuzz(self, data: bytes) -> set[str]:
        """Send one connection's bytes. Declared: the manual's error codes except ``internal``."""
        results = [self._send_to(number, data) for number in range(2)]
        labels = [response.check() for responses in results for response in responses]
        first, second = ([response.comparable() for response in responses] for responses in results)
        require(first == second, "the paths differ", first, second)
        return set(labels)

    def _send_to(self, number: int, data: bytes) -> list[Response]:
        server = self._servers[number]
        server.exchange(fast_request("PUT", "k", b"value"))
        received = exchange(server, data)
        require(
            server.exchange(fast_request("GET", "none")).status == 404,
            "the next client is not served",
        )
        fresh = server.log[self._logged[number] :]
        self._logged[number] += len(fresh)
        require(
            not any("ERROR" in line or "Traceback" in line for line in fresh), *fresh, "in the log"
        )
        return parse_responses(received)


def exchange(server: Server, data: bytes) -> bytes:
    """Send the bytes, sometimes in two parts, and return everything until the server closes."""
    chunks = [data]
    checksum = zlib.crc32(data)  # makes the split deterministic
    if checksum % 4 == 0:
        offset = checksum // 4 % (len(data) + 1)
        chunks = [data[:offset], data[offset:]]
    received = b""
    with Client(server.host, server.port, TIMEOUT_SECONDS) as client:
        client.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        try:
            for number, chunk in enumerate(chunks):
                # there is no signal that the server has read the first part
                time.sleep(number * PAUSE_SECONDS)
                client.send(chunk)
            client.sock.shutdown(socket.SHUT_WR)
        except OSError:
            pass  # the server may close early
        while more := client.sock.recv(1 << 16):
            received += more
    return received


@contextmanager
def open_target(_recorded: Path | None = None) -> Iterator[Target]:
    """Yield the target, with valid and invalid requests of all kinds as seeds."""
    with ExitStack() as servers:
        first = servers.enter_context(serving())
        second = servers.enter_context(serving(kind=SlowPathServer))
        yield Target(ServerPair(first, second).fuzz, SEEDS, TOKENS)
