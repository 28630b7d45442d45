"""Validates and parses the request headers of a gRPC call."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from anchor.http2.grpc_framing import timeout_seconds
from anchor.http2.headers import MAX_CACHED_BLOCK_BYTES, MAX_CACHED_BLOCKS
from anchor.security.tokens import parse_authorization

if TYPE_CHECKING:
    from anchor.http2.headers import Field, Headers

_PSEUDO_HEADERS = {b":method", b":scheme", b":path", b":authority"}
_HTTP1_ONLY = {b"connection", b"keep-alive", b"proxy-connection", b"transfer-encoding", b"upgrade"}


class RequestHead(NamedTuple):
    """The request headers of a call, except for its timeout."""

    path: bytes = b""
    is_malformed: bool = False  # the stream is reset without a response (RFC 9113 §8.1.1)
    http_status: int = 200  # an error status if the request is not gRPC
    requires_leader: bool = False
    token: bytes | None = None


Request = tuple[RequestHead, float | None]
"""A head, and the client's timeout in seconds."""

# Shared by all connections. The calls of one program usually differ only in their timeouts.
_head_cache: dict[tuple[Field, ...], RequestHead] = {}


def parse_request_headers(fields: Headers) -> Request:
    """Parse the headers of a call. This removes ``grpc-timeout`` from the list."""
    timeout: float | None = None
    for index, field in enumerate(fields):
        if field[0] == b"grpc-timeout":
            timeout = timeout_seconds((field,))
            del fields[index]
            break
    key = tuple(fields)
    head = _head_cache.get(key)
    if head is None:
        head = _parse_head(fields)
        if len(_head_cache) >= MAX_CACHED_BLOCKS:
            _head_cache.clear()
        if sum(len(name) + len(value) for name, value in fields) <= MAX_CACHED_BLOCK_BYTES:
            _head_cache[key] = head
    return head, timeout


def _parse_head(fields: Headers) -> RequestHead:
    values = dict(fields)
    if _is_malformed(fields, values):
        return RequestHead(is_malformed=True)
    http_status = 200
    if values[b":method"] != b"POST":
        http_status = 405
    elif not values.get(b"content-type", b"").startswith(b"application/grpc"):
        http_status = 415
    return RequestHead(
        path=values[b":path"],
        http_status=http_status,
        requires_leader=values.get(b"hasleader") == b"true",
        token=values.get(b"token", parse_authorization(values.get(b"authorization"))),
    )


def _is_malformed(fields: Headers, values: dict[bytes, bytes]) -> bool:
    """Check RFC 9113 §8.2 and §8.3. The value of ``:authority`` is ignored."""
    pseudo = [name for name, _ in fields if name[:1] == b":"]
    return (
        any(name != name.lower() or not name or name in _HTTP1_ONLY for name in values)
        or any(name not in _PSEUDO_HEADERS for name in pseudo)
        or len(set(pseudo)) < len(pseudo)
        or any(name[:1] != b":" for name, _ in fields[: len(pseudo)])  # they must come first
        or not (values.get(b":path") and values.get(b":method") and values.get(b":scheme"))
        or values.get(b"te", b"trailers") != b"trailers"
    )
