"""Arbitrary bytes in place of a response, as received by the Python clients.

The clients' parser gets them a few bytes at a time, and must agree with ``http.client``.

An input is a byte that selects the request, followed by the response.
"""

from __future__ import annotations

import http.client
import json
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from anchor.client import sync_io
from anchor.client.aio import connection as aio
from anchor.client.core.retry import TimeBudget
from anchor.client.core.sessions import open_session
from anchor.client.core.watch_resume import ResumingWatch
from anchor.client.entries import entry_of, page_of
from anchor.client.errors import ClientError, Refused
from anchor.client.http.connections import Request, Response
from anchor.client.http.endpoints import Endpoints
from anchor.client.http.responses import (
    SessionLost,
    TryAgain,
    check_response,
    json_object,
    mod_index_of,
)
from anchor.client.sync_io import TimedSocket, run_sync
from anchor.client.transactions import outcome_of
from tests.fuzzing.support.http_responses import parse_responses
from tests.fuzzing.target import Finding, Target, kind_of, require

ENDPOINT = "h:1"
CHUNK_BYTES = 7
TRANSPORT_ERRORS = (OSError, http.client.HTTPException, ValueError)
"""Transport errors, which the client reports and retries."""


class Case(NamedTuple):
    """A request, the function that reads its response, and a valid response body."""

    request: Request
    read: Callable[[Response], object]
    example: object
    status: int = 200


class Calls:
    """A fake call layer that returns one response and then fails permanently."""

    def __init__(self, response: Response) -> None:
        self._response: Response | None = response

    async def call(self, *_: object) -> Response:
        """Return the response once."""
        response, self._response = self._response, None
        if response is None:
            raise Refused("enough", "", 400)
        return response

    async def refresh_members(self, *_: object) -> None:
        """Skip member discovery."""

    def backoff(self, _span: TimeBudget) -> Calls:
        """Return a backoff that does not wait."""
        return self

    async def pause(self) -> None:
        """Return immediately."""


class FakeStream:
    """A fake response stream for a watch."""

    endpoint = ENDPOINT
    has_old_token = False

    def __init__(self, received: bytes) -> None:
        self._unread = received

    async def read_chunk(self, _seconds: float) -> bytes:
        """Return the next 100 bytes, which may end in the middle of a line."""
        chunk, self._unread = self._unread[:100], self._unread[100:]
        return chunk

    def abort(self) -> None:
        """Do nothing."""

    def close(self) -> None:
        """Do nothing."""


def _read_watch(response: Response) -> object:
    """Read the response as a watch, until it ends."""
    streaming = Response(response.status, response.headers, b"", FakeStream(response.body))
    watch = ResumingWatch(Calls(streaming), {}, (1.0, 1.0), None, None)  # type: ignore[arg-type]
    run_sync(watch.start())
    changes: list[object] = []
    while len(changes) < 1000:
        changes.append(run_sync(watch.next()))
    return changes


def _discover(response: Response) -> object:
    endpoints = Endpoints((ENDPOINT,))
    endpoints.record_status(ENDPOINT, json_object(response))
    endpoints.record_leader(response.headers.get("X-Raft-Leader"))
    return endpoints.next(set()), endpoints.all()


ENTRY: dict[str, object] = {"key": "a", "key_encoding": "utf-8", "value": "MQ=="}
ENTRY |= {"encoding": "base64", "create_index": 5, "mod_index": 6, "version": 2}
ENTRY |= {"create_revision": 3, "mod_revision": 4}
LISTED = {**ENTRY, "size_bytes": 9, "ends": {"seconds_left": 1.5, "session": "00"}}
PAGE = {"entries": [LISTED, {"prefix": "b/", "key_encoding": "utf-8"}], "next": "b"}
RESULTS = [{"put": "a", "version": 1}, {"delete": "a", "deleted": 2}, {"get": "a", **ENTRY}]
CHANGES: list[dict[str, object]]
CHANGES = [{"type": "put", "revision": 8, "more": True, "previous": ENTRY, **ENTRY}]
CHANGES += [{"type": "expire", "revision": 8, "key": "b"}, {"revision": 9}]
PEER = {"id": "n2", "http_address": "h:2"}
STATUS = {"node_id": "n1", "cluster_id": "c", "leader_id": "n2", "peers": [PEER]}
PROBLEM = {"title": "t", "status": 409, "detail": "why", "code": "session_gap", "retryable": True}
CASES = [
    Case(Request("GET", "/kv/a"), mod_index_of, "value"),
    Case(Request("GET", "/kv/a"), entry_of, ENTRY),
    Case(Request("GET", "/kv?limit=1"), page_of, {**PAGE, "next_encoding": "utf-8"}),
    Case(
        Request("POST", "/txn", b"{}"),
        outcome_of,
        {"succeeded": True, "revision": 7, "results": RESULTS},
    ),
    Case(Request("GET", "/watch"), _read_watch, CHANGES),
    Case(Request("GET", "/status"), _discover, STATUS),
    Case(
        Request("POST", "/sessions", b"{}"),
        lambda response: run_sync(open_session(Calls(response), 1.0, TimeBudget.start(1.0, 1.0))),
        {"session": "0" * 32, "ttl_seconds": 60},
        201,
    ),
    Case(Request("PUT", "/kv/a", b"1", {"X-Session": "0"}), mod_index_of, PROBLEM, 409),
    Case(Request("GET", "/kv/a"), entry_of, {**PROBLEM, "code": "not_found"}, 404),
    Case(
        Request("GET", "/watch"),
        _read_watch,
        {**PROBLEM, "code": "compacted", "oldest_revision": 3},
        410,
    ),
]


def fuzz(data: bytes) -> set[str]:
    """Read a response. Declared: transport errors, retry signals and ClientError."""
    if not data:
        return set()
    number = data[0] % len(CASES)
    case = CASES[number]
    response = _recorded(case.request, data[1:])
    if isinstance(response, str):
        return {response}
    try:
        case.read(check_response(case.request, response))
    except (TryAgain, SessionLost, ClientError) as error:
        cause = error if isinstance(error, ClientError) else error.error
        return {f"{number}: {type(error).__name__} {kind_of(cause)}"}
    return {f"{number}: {response.status}"}


def _recorded(request: Request, received: bytes) -> Response | str:
    """Parse with both parsers and compare. Return the response or an error label."""
    one, other = _by_client(request, received), _by_standard_library(request, received)
    if not _is_http(received):  # the parsers may disagree about invalid HTTP
        return one
    if isinstance(one, Response) and isinstance(other, Response):
        same = [(a.status, a.headers.items(), a.body) for a in (one, other)]
        require(same[0] == same[1], "the parsers disagree", *same)
    else:
        require(
            isinstance(one, str) and isinstance(other, str),
            "only one parser accepts it",
            one,
            other,
        )
    return one


def _is_http(received: bytes) -> bool:
    try:
        return len(parse_responses(received)) > 0
    except Finding, ValueError:
        return False


def _by_standard_library(request: Request, received: bytes) -> Response | str:
    here, there = socket.socketpair()
    with here, there:
        there.sendall(received)
        there.shutdown(socket.SHUT_WR)
        timed = TimedSocket(here, time.monotonic() + 60)
        connection = sync_io.Connection(ENDPOINT, timed, {})
        try:
            connection.send_request(request, timed.deadline)
            with connection.getresponse() as response:
                body = b"".join(iter(lambda: response.read(1 << 16), b""))
            if response.length:
                return "truncated"
            return Response(response.status, response.headers, body)
        except TRANSPORT_ERRORS as error:
            return kind_of(error)
        finally:
            connection.close()


class _SlowSocket:
    """A socket that delivers a few bytes at a time."""

    deadline = 0.0

    def __init__(self, received: bytes) -> None:
        self._unread = received

    async def receive(self) -> bytes:
        chunk, self._unread = self._unread[:CHUNK_BYTES], self._unread[CHUNK_BYTES:]
        return chunk


def _by_client(request: Request, received: bytes) -> Response | str:
    slow: Any = _SlowSocket(received)
    try:
        return run_sync(aio.Connection(ENDPOINT, slow, {}).read_response(request))[0]
    except TRANSPORT_ERRORS as error:
        return kind_of(error)


@contextmanager
def open_target(_recorded: Path | None = None) -> Iterator[Target]:
    """Yield the target, with a valid response to each request in each framing as seeds."""
    seeds = []
    for number, case in enumerate(CASES):
        body = _body_of(case.example)
        kind = "application/problem+json" if case.status >= 400 else "application/json"
        head = f"HTTP/1.1 {case.status} X\r\nContent-Type: {kind}\r\nX-Revision: 7\r\n"
        head += 'ETag: "6"\r\nX-Raft-Leader: n2\r\n'
        chunk = b"%x\r\n%b\r\n0\r\n\r\n" % (len(body), body)
        for framing, content in (
            (f"Content-Length: {len(body)}", body),
            (CHUNKED, chunk),
            ("", body),
        ):
            seeds.append(bytes((number,)) + f"{head}{framing or 'A: b'}\r\n\r\n".encode() + content)
    yield Target(fuzz, seeds, TOKENS, head_bytes=1)


CHUNKED = "Transfer-Encoding: chunked"
TOKENS = [b"HTTP/1.1 100 Continue\r\n\r\n", b"HTTP/1.0 200 OK\r\n", b"\r\n", b"\n", b"Infinity"]
TOKENS += [b"Connection: close\r\n", b"Content-Length: 5\r\n", b"1e999", b'"error": 1, ']


def _body_of(example: object) -> bytes:
    if isinstance(example, list):
        return b"".join(json.dumps(each).encode() + b"\n" for each in example)
    return json.dumps(example).encode()
