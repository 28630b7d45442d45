"""HTTP responses, and errors as problem details (RFC 9457)."""

from __future__ import annotations

import json
from http import HTTPStatus
from typing import TYPE_CHECKING, NamedTuple, Protocol

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    import falcon


# The reason phrases of RFC 9110; Python's vary by version.
TITLES = {status.value: status.phrase for status in HTTPStatus} | {
    413: "Content Too Large",
    422: "Unprocessable Content",
}
_STATUS_LINES = {
    status: f"HTTP/1.1 {status} {title}\r\n".encode() for status, title in TITLES.items()
}


class Response(NamedTuple):
    """A complete response, used by both the fast path and Falcon.

    ``headers`` holds complete lines, each ending in CRLF. The sender adds framing and Date.
    """

    status: int
    headers: bytes
    body: bytes


class Chunks(Protocol):
    """A body that is produced while it is sent."""

    def __iter__(self) -> Iterator[bytes]: ...

    def close(self) -> None:
        """Release its resources."""


class StreamedResponse(NamedTuple):
    """A successful response whose body is produced in chunks. The sender closes ``body``."""

    headers: bytes
    body: Chunks
    status: int = 200


class Problem(Exception):  # noqa: N818 - RFC 9457's own word
    """An error response. ``str()`` returns a human-readable sentence.

    ``headers`` holds extra header lines and ``extra`` holds extra JSON fields. ``revision`` is the
    revision that the error refers to, or 0 for the current one.
    """

    def __init__(
        self,
        status: int,
        code: str,
        detail: str,
        *,
        retryable: bool = False,
        headers: bytes = b"",
    ) -> None:
        super().__init__(detail)
        self.status = status
        self.code = code
        self.retryable = retryable
        self.headers = headers
        self.extra: Mapping[str, object] = {}
        self.revision = 0

    def to_response(self, leader_id: str | None) -> Response:
        """Render as problem+json. The type is ``about:blank``; ``code`` identifies the error."""
        headers = b"Content-Type: application/problem+json\r\n" + self.headers
        if self.retryable and self.status == HTTPStatus.SERVICE_UNAVAILABLE:
            headers += b"Retry-After: 1\r\n"
        body = {
            "type": "about:blank",
            "title": TITLES[self.status],
            "status": self.status,
            "detail": str(self),
            "code": self.code,
            "leader": leader_id,
            "retryable": self.retryable,
            **self.extra,
        }
        return Response(self.status, headers, json.dumps(body).encode() + b"\n")


def ok() -> Response:
    """Return a plain ``200 OK``."""
    return Response(200, b"Content-Type: text/plain; charset=utf-8\r\n", b"OK")


def json_response(content: Mapping[str, object]) -> Response:
    """Return an uncacheable JSON response."""
    headers = b"Content-Type: application/json\r\nCache-Control: no-store\r\n"
    return Response(200, headers, json.dumps(content).encode() + b"\n")


def bad_request(detail: str) -> Problem:
    """Return a 400 error."""
    return Problem(400, "bad_request", detail)


def bad_idempotency_key() -> Problem:
    """Return the error for a malformed Idempotency-Key."""
    detail = "Idempotency-Key is not 1 to 255 visible ASCII characters; quote spaces and commas"
    return Problem(400, "bad_idempotency_key", detail)


def not_found(detail: str) -> Problem:
    """Return a 404 error."""
    return Problem(404, "not_found", detail)


def method_not_allowed(method: str, allow: str) -> Problem:
    """Return a 405 error that lists the allowed methods."""
    detail = f"this path takes {allow}, not {method[:20]}"
    return Problem(405, "method_not_allowed", detail, headers=f"Allow: {allow}\r\n".encode())


def serialize_response(
    response: Response, date_line: bytes, *, without_body: bool, close: bool
) -> bytes:
    """Serialize a response as HTTP/1.1."""
    status, headers, body = response
    connection = b"Connection: close\r\n" if close else b""
    if status == 304:  # RFC 9110 §15.4.5: a 304 has no body
        return b"%s%s%s%s\r\n" % (_STATUS_LINES[status], date_line, headers, connection)
    return b"%s%s%sContent-Length: %d\r\n%s\r\n%s" % (
        _STATUS_LINES[status],
        date_line,
        headers,
        len(body),
        connection,
        b"" if without_body else body,
    )


def chunked_head(response: StreamedResponse, date_line: bytes, *, close: bool) -> bytes:
    """Return the head of an HTTP/1.1 response with a chunked body."""
    return b"%s%s%sTransfer-Encoding: chunked\r\n%s\r\n" % (
        _STATUS_LINES[response.status],
        date_line,
        response.headers,
        b"Connection: close\r\n" if close else b"",
    )


def send(response: Response | StreamedResponse, resp: falcon.Response) -> None:
    """Copy a response into Falcon's response object."""
    resp.status = f"{response.status} {TITLES[response.status]}"  # Falcon's reason phrases differ
    for line in response.headers.decode("latin-1").splitlines():
        name, _, value = line.partition(": ")
        resp.set_header(name, value)
    if isinstance(response, StreamedResponse):
        resp.stream = response.body
    else:
        resp.data = response.body
