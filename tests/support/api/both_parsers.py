"""Sends one request through the fast parser and through Gunicorn's, and compares the responses."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tests.support.api.serving import Response


# Rewrites a request so that only Gunicorn's parser accepts it, without changing its meaning.
Rewrite = Callable[[bytes], bytes]
_PATH_SPECIFIC = {"date", "server", "connection"}


def with_te(payload: bytes) -> bytes:
    """Add a TE header, which has no effect."""
    return payload.replace(b"\r\n", b"\r\nTE: trailers\r\n", 1)


def with_absolute_target(payload: bytes) -> bytes:
    """Write the target in absolute form."""
    return payload.replace(b" /", b" http://h/", 1)


def in_chunks(payload: bytes) -> bytes:
    """Send the body in chunks of three bytes."""
    head, _, body = payload.partition(b"\r\n\r\n")
    lines = [line for line in head.split(b"\r\n") if not line.startswith(b"Content-Length")]
    if len(lines) == head.count(b"\r\n") + 1:
        return with_te(payload)
    chunks = b"".join(
        b"%x\r\n%s\r\n" % (len(body[at : at + 3]), body[at : at + 3])
        for at in range(0, len(body), 3)
    )
    return b"\r\n".join([*lines, b"Transfer-Encoding: chunked", b"", chunks]) + b"0\r\n\r\n"


REWRITES = [with_te, with_absolute_target, in_chunks]


def fast_request(method: str, encoded_key: str, body: bytes | None = None, *lines: str) -> bytes:
    """Return a request that the fast parser accepts."""
    length = [] if body is None else [f"Content-Length: {len(body)}"]
    head = [f"{method} /kv/{encoded_key} HTTP/1.1", "Host: h", *lines, *length, "", ""]
    return "\r\n".join(head).encode("latin-1") + (body or b"")


def request(method: str, target: str, *lines: str) -> bytes:
    """Return a request that has no body."""
    return "\r\n".join([f"{method} {target} HTTP/1.1", "Host: h", *lines, "", ""]).encode()


def comparable(response: Response) -> tuple[list[str], bytes]:
    """Return the parts of a response that must match, including the case of header names."""
    lines = response.head.decode("latin-1").split("\r\n")
    compared = sorted(
        line for line in lines[1:] if line.partition(":")[0].lower() not in _PATH_SPECIFIC
    )
    return [lines[0], *compared], response.body


def is_fast_path(response: Response) -> bool:
    """Whether the fast path sent a response: only Gunicorn adds a Server header."""
    return "server" not in response.headers


SAME_ON_BOTH = [
    fast_request("GET", "k"),
    fast_request("HEAD", "k"),
    fast_request("GET", "none"),
    fast_request("HEAD", "none"),
    fast_request("GET", "k", None, "X-Consistency: linearizable"),
    fast_request("GET", "k", None, "X-Consistency: lease"),
    fast_request("GET", "k", None, "x-consistency:   stale  "),
    fast_request("GET", "k", None, "X-Consistency: eventual"),
    fast_request("GET", "none", None, "X-Consistency: Stale"),
    fast_request("GET", "k", None, "X-Consistency:"),
    fast_request("GET", ""),
    fast_request("GET", "%zz"),
    fast_request("GET", "%"),
    fast_request("GET", "%4"),
    fast_request("GET", "a#b"),
    fast_request("GET", "k" * 4096),
    fast_request("GET", "k" * 4097),
    fast_request("GET", "%00" * 4096),
    fast_request("GET", "%00" * 4097),
    fast_request("GET", "bug"),
    fast_request("PUT", "bug", b"v"),
    fast_request("PUT", "", b"v"),
    fast_request("POST", "%zz", b"v"),
    fast_request("PUT", "k" * 4097, b"v"),
    fast_request("PUT", "k", b"v", "X-Consistency: none"),
    fast_request("DELETE", "%zz"),
    fast_request("DELETE", ""),
    fast_request("GET", "k", None, "Accept: */*"),
    fast_request("GET", "k", None, "Accept: application/json"),
    fast_request("HEAD", "k", None, "ACCEPT: application/json;q=0.5, text/html"),
    fast_request("GET", "none", None, "Accept: application/json"),
    fast_request(
        "GET", "k", None, "Accept: \xff", "X-Session: x", "Idempotency-Key: x x", "X-Acked:"
    ),
    fast_request("GET", "k", None, "If-None-Match: *"),
    fast_request("HEAD", "k", None, "If-None-Match:  *\t", "Accept: application/json"),
    fast_request("GET", "k", None, 'If-None-Match: "1", W/"x\xff"'),
    fast_request("GET", "none", None, "If-None-Match: *"),
    fast_request("GET", "k", None, 'If-Match: "1"'),
    fast_request("HEAD", "k", None, 'If-Match: "1"', "X-Consistency: lease"),
    fast_request("GET", "k", None, "If-Match: *"),
    fast_request("GET", "none", None, "If-Match: *"),
    fast_request("GET", "k", None, "If-None-Match: x"),
    fast_request("GET", "k", None, "if-match:"),
    fast_request("PUT", "k", b"v", "X-Session: x", "X-Sequence: 1"),
    fast_request("PUT", "k", b"v", f"X-Session: {'0' * 32}"),
    fast_request("PUT", "k", b"v", f"X-Session: {'0' * 32}", "X-Sequence: 0"),
    fast_request("PUT", "k", b"v", f"X-Session: {'0' * 32}", "X-Sequence: 1", "X-Acked: 1"),
    fast_request(
        "POST", "k", b"v", f"X-Session: {'0' * 32}", "X-Sequence: 1", "Idempotency-Key: a"
    ),
    fast_request("DELETE", "k", None, "X-Acked: 1"),
    fast_request("PUT", "k", b"v", "Idempotency-Key:"),
    fast_request("PUT", "k", b"v", "Idempotency-Key: \xe9"),
    fast_request("PUT", "k", b"v", "Idempotency-Key: " + "k" * 4000),
    fast_request("PUT", "k", b"v", "If-Match: 1"),
    fast_request("PUT", "k", b"v", 'If-None-Match: "1"'),
    fast_request("DELETE", "k", None, "If-Match: *", "If-None-Match: *"),
    fast_request("PUT", "k" * 4097, b"v", "If-Match: x"),
]
