"""A strict RFC 9112 parser for the responses on a connection."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import NamedTuple

from tests.fuzzing.target import require

_STATUS_LINE = re.compile(rb"HTTP/1\.[01] ([1-5][0-9]{2}) [ -~]+\r\n")
_FIELDS = re.compile(rb"(?:[!#$%&'*+.^_`|~0-9A-Za-z-]+:[\t -~\x80-\xff]*\r\n)*\r\n")
_CHUNK = re.compile(rb"([0-9A-Fa-f]{1,8})\r\n")
_OWN_TO_A_PATH = {"date", "server", "connection", "transfer-encoding"}
# If a request head has several errors, Gunicorn reports the one that it received first.
_VARYING = re.compile(rb"[0-9a-f]{32}|[0-9]+|(?<= is malformed: )(?:[^\"\\]|\\.)*")

ERRORS = (Path(__file__).parents[2] / "anchor/manual/errors.md").read_text()
# The first column of the table has the statuses, the second the codes.
CODES = {
    code
    for row in re.findall(r"^\| [1-5][0-9]{2}[^|]*\|([^|]*)\|", ERRORS, re.MULTILINE)
    for code in re.findall(r"`([a-z_]+)`", row)
}


class Answer(NamedTuple):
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
        owed = {name: value for name, value in self.headers.items() if name not in _OWN_TO_A_PATH}
        told = repr(sorted(owed.items())).encode() + self.body
        return self.status, _VARYING.sub(b"#", told)


def taken_apart(received: bytes) -> list[Answer]:
    """Parse all responses. Raise Finding if the bytes are not valid HTTP.

    Whether a response has a body depends on its request, which is arbitrary here, so the parser
    backtracks until all bytes are consumed.
    """
    found = _from(received, 0, {})
    require(found is not None, "not valid HTTP", received[:2000])
    assert found is not None
    return found


def _from(received: bytes, at: int, failed: dict[int, bool]) -> list[Answer] | None:
    if at == len(received):
        return []
    if at in failed:
        return None
    line = _STATUS_LINE.match(received, at)
    fields = line and _FIELDS.match(received, line.end())
    if line is not None and fields is not None:
        lines = fields[0].decode("latin-1").split("\r\n")[:-2]
        pairs = [each.partition(":") for each in lines]
        headers = {name.lower(): value.strip() for name, _, value in pairs}
        require(len(headers) == len(pairs), "duplicate header", lines)
        for end, body in _bodies(received, fields.end(), int(line[1]), headers):
            rest = _from(received, end, failed)
            if rest is not None:
                return [Answer(int(line[1]), headers, body), *rest]
    failed[at] = True
    return None


def _bodies(
    received: bytes, at: int, status: int, headers: dict[str, str]
) -> list[tuple[int, bytes]]:
    """Return the possible (end offset, body) pairs of a response."""
    if status < 200 or status in {204, 304}:
        return [(at, b"")]
    ends = [(at, b"")]  # if the request was a HEAD
    if "content-length" in headers:
        end = at + int(headers["content-length"])
        if end <= len(received):
            ends.insert(0, (end, received[at:end]))
    elif headers.get("transfer-encoding") == "chunked":
        ends = _chunks(received, at) + ends
    else:
        ends.insert(0, (len(received), received[at:]))
    return ends


def _chunks(received: bytes, at: int) -> list[tuple[int, bytes]]:
    body = b""
    while size := _CHUNK.match(received, at):
        end = size.end() + int(size[1], 16)
        body += received[size.end() : end]
        at = end + 2
        if received[end:at] != b"\r\n":
            break
        if size[1].strip(b"0") == b"":
            return [(at, body)]
    return []
