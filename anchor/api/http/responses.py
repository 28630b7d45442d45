"""HTTP responses, and errors as problem details (RFC 9457)."""

from __future__ import annotations

import json
from http import HTTPStatus
from typing import TYPE_CHECKING, NamedTuple, Protocol

from anchor.conventions.effects import Effect
from anchor.conventions.text import counted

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
# The other statuses below 500 already imply that the request was not executed.
_STATUSES_WITH_EFFECT = frozenset({403, 409, 422, *range(500, 600)})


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
    """An error response. ``str()`` returns the reason for people, without the ``effect``.

    ``headers`` holds extra header lines and ``extra`` holds extra JSON fields. ``revision`` is the
    revision that the error refers to, or 0 for the current one.
    """

    def __init__(  # noqa: PLR0913 - the fields of the response
        self,
        status: int,
        code: str,
        detail: str,
        *,
        retryable: bool = False,
        headers: bytes = b"",
        effect: Effect = Effect.NONE,
    ) -> None:
        super().__init__(detail)
        self.status = status
        self.code = code
        self.retryable = retryable
        self.headers = headers
        self.effect = effect
        self.reason = detail
        self.extra: Mapping[str, object] = {}
        self.revision = 0
        self.other_format = ""  # for a line that ``import`` could convert: the reason, no advice

    def at(self, position: str) -> Problem:
        """Return this error for one part of the request, such as ``then[0]``."""
        problem = Problem(self.status, self.code, f"{position}: {self}", effect=self.effect)
        problem.reason, problem.extra = str(self), {"position": position}
        return problem

    def at_line(self, number: int) -> Problem:
        """Return this error for one line of an import."""
        problem = self.at(f"line {number}")
        problem.extra = {**problem.extra, "line": number}
        problem.other_format = self.other_format
        return problem

    def to_response(self, leader_id: str | None, *, is_read: bool = False) -> Response:
        """Render as problem+json. The type is ``about:blank``; ``code`` identifies the error."""
        effect = Effect.NONE if is_read else self.effect
        is_evident = is_read or (effect is Effect.NONE and self.status not in _STATUSES_WITH_EFFECT)
        headers = b"Content-Type: application/problem+json\r\n" + self.headers
        if self.retryable and self.status == HTTPStatus.SERVICE_UNAVAILABLE:
            headers += b"Retry-After: 1\r\n"
        body = {
            "type": "about:blank",
            "title": TITLES[self.status],
            "status": self.status,
            "detail": str(self) if is_evident else effect.explain(self),
            "reason": self.reason,
            "effect": effect,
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


def value_too_large(max_value_bytes: int) -> Problem:
    """Return the error for a value over the size limit."""
    limit = counted(max_value_bytes, "byte")
    return Problem(413, "value_too_large", f"a value may have at most {limit}")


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
