"""A strict RFC 9112 parser for the responses on a connection."""

from __future__ import annotations

import json
import re
from typing import NamedTuple

from anchor.api.openapi.errors import ERRORS
from tests.fuzzing.target import require

_STATUS_LINE = re.compile(rb"HTTP/1\.[01] ([1-5][0-9]{2}) [ -~]+\r\n")
_FIELDS = re.compile(rb"(?:[!#$%&'*+.^_`|~0-9A-Za-z-]+:[\t -~\x80-\xff]*\r\n)*\r\n")
_CHUNK = re.compile(rb"([0-9A-Fa-f]{1,8})\r\n")
_PATH_SPECIFIC_HEADERS = {"date", "server", "connection", "transfer-encoding"}
# If a request head has several errors, Gunicorn reports the one that it received first.
_VARYING = re.compile(rb"[0-9a-f]{32}|[0-9]+|(?<= is malformed: )(?:[^\"\\]|\\.)*")

CODES = {code for codes in ERRORS.values() for code in codes}


class Response(NamedTuple):
    """One response, with lower-case header names."""

    status: int
    headers: dict[str, str]
    body: bytes

    def check(self) -> str:
        """Return an outcome label. Raise Finding for a malformed or undeclared error."""
        if self.status < 400:
            return f"{self.status}"
        kind = self.headers.get("content-type")
        require(kind == "application/problem+json", "an error is not a problem document", self)
        if not self.body:  # the response to a HEAD
            return f"{self.status}"
        problem = json.loads(self.body)
        code = problem["code"]
        require(problem["status"] == self.status, "status and body disagree", self)
        require(code in CODES, "a code that the manual does not declare", self)
        require(self.status != 500, "internal server error", self)
        return f"{self.status} {code}: {_VARYING.sub(b'#', problem['detail'].encode())[:60]!r}"

    def comparable(self) -> tuple[object, ...]:
        """Return the parts that depend neither on the code path nor on earlier requests."""
        headers = {
            name: value
            for name, value in self.headers.items()
            if name not in _PATH_SPECIFIC_HEADERS
        }
        content = repr(sorted(headers.items())).encode() + self.body
        return self.status, _VARYING.sub(b"#", content)


def parse_responses(received: bytes) -> list[Response]:
    """Parse all responses. Raise Finding if the bytes are not valid HTTP.

    Whether a response has a body depends on its request, which is arbitrary here, so the parser
    backtracks until all bytes are consumed.
    """
    responses = _parse_from(received, 0, {})
    require(responses is not None, "not valid HTTP", received[:2000])
    assert responses is not None
    return responses


def _parse_from(received: bytes, offset: int, failed: dict[int, bool]) -> list[Response] | None:
    if offset == len(received):
        return []
    if offset in failed:
        return None
    line = _STATUS_LINE.match(received, offset)
    fields = line and _FIELDS.match(received, line.end())
    if line is not None and fields is not None:
        lines = fields[0].decode("latin-1").split("\r\n")[:-2]
        pairs = [each.partition(":") for each in lines]
        headers = {name.lower(): value.strip() for name, _, value in pairs}
        require(len(headers) == len(pairs), "duplicate header", lines)
        for end, body in _bodies(received, fields.end(), int(line[1]), headers):
            rest = _parse_from(received, end, failed)
            if rest is not None:
                return [Response(int(line[1]), headers, body), *rest]
    failed[offset] = True
    return None


def _bodies(
    received: bytes, offset: int, status: int, headers: dict[str, str]
) -> list[tuple[int, bytes]]:
    """Return the possible (end offset, body) pairs of a response."""
    if status < 200 or status in {204, 304}:
        return [(offset, b"")]
    ends = [(offset, b"")]  # if the request was a HEAD
    if "content-length" in headers:
        end = offset + int(headers["content-length"])
        if end <= len(received):
            ends.insert(0, (end, received[offset:end]))
    elif headers.get("transfer-encoding") == "chunked":
        ends = _chunks(received, offset) + ends
    else:
        ends.insert(0, (len(received), received[offset:]))
    return ends


def _chunks(received: bytes, offset: int) -> list[tuple[int, bytes]]:
    body = b""
    while size := _CHUNK.match(received, offset):
        end = size.end() + int(size[1], 16)
        body += received[size.end() : end]
        offset = end + 2
        if received[end:offset] != b"\r\n":
            break
        if size[1].strip(b"0") == b"":
            return [(offset, body)]
    return []
