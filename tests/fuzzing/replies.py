"""Arbitrary bytes in place of a response, as received by the Python clients.

The blocking client parses them with ``http.client``, and the asyncio client with
``anchor.client.aio.framing``, a few bytes at a time. Both must get the same result.

An input is a byte that selects the request, followed by the response.
"""

from __future__ import annotations

import http.client
import json
import socket
import time
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, NamedTuple

from anchor.client import sync_io
from anchor.client.aio import connection as aio
from anchor.client.connections import Answer, Request
from anchor.client.core.responses import SessionLost, TryAgain, json_object, judge, mod_index_of
from anchor.client.core.retry import Span
from anchor.client.core.watch_resume import Following
from anchor.client.endpoints import Endpoints
from anchor.client.entries import entry_of, page_of
from anchor.client.errors import ClientError, Refused
from anchor.client.sessions import open_session
from anchor.client.sockets import TimedSocket
from anchor.client.sync_io import at_once
from anchor.client.transactions import outcome_of
from tests.fuzzing.answers import taken_apart
from tests.fuzzing.target import Finding, Target, kind_of, require

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

ENDPOINT = "h:1"
PIECE_BYTES = 7
BROKEN = (OSError, http.client.HTTPException, ValueError)
"""Transport errors, which the client reports and retries."""


class Question(NamedTuple):
    """A request, the function that reads its response, and a valid response body."""

    request: Request
    read: Callable[[Answer], object]
    example: object
    status: int = 200


class Calls:
    """A fake call layer that returns one response and then fails permanently."""

    def __init__(self, answer: Answer) -> None:
        self._answer: Answer | None = answer

    async def call(self, *_: object) -> Answer:
        """Return the response once."""
        answer, self._answer = self._answer, None
        if answer is None:
            raise Refused("enough", "", 400)
        return answer

    async def keep_up(self, *_: object) -> None:
        """Skip member discovery."""

    def backoff(self, _span: Span) -> Calls:
        """Return a backoff that does not wait."""
        return self

    async def pause(self) -> None:
        """Return immediately."""


class Pieces:
    """A fake response stream for a watch."""

    endpoint = ENDPOINT

    def __init__(self, said: bytes) -> None:
        self._said = said

    async def more(self, _seconds: float) -> bytes:
        """Return the next 100 bytes, which may end in the middle of a line."""
        piece, self._said = self._said[:100], self._said[100:]
        return piece

    def cut(self) -> None:
        """Do nothing."""

    def close(self) -> None:
        """Do nothing."""


def _follow(answer: Answer) -> object:
    """Read the response as a watch, until it ends."""
    given = Answer(answer.status, answer.headers, b"", Pieces(answer.body))
    following = Following(Calls(given), {}, (1.0, 1.0), None, None)  # type: ignore[arg-type]
    at_once(following.begin())
    told: list[object] = []
    while len(told) < 1000:
        told.append(at_once(following.next()))
    return told


def _learn(answer: Answer) -> object:
    endpoints = Endpoints((ENDPOINT,))
    endpoints.learn(ENDPOINT, json_object(answer))
    endpoints.heard(answer)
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
QUESTIONS = [
    Question(Request("GET", "/kv/a"), mod_index_of, "value"),
    Question(Request("GET", "/kv/a"), entry_of, ENTRY),
    Question(Request("GET", "/kv?limit=1"), page_of, {**PAGE, "next_encoding": "utf-8"}),
    Question(
        Request("POST", "/txn", b"{}"),
        outcome_of,
        {"succeeded": True, "revision": 7, "results": RESULTS},
    ),
    Question(Request("GET", "/watch"), _follow, CHANGES),
    Question(Request("GET", "/status"), _learn, STATUS),
    Question(
        Request("POST", "/sessions", b"{}"),
        lambda answer: at_once(open_session(Calls(answer), 1.0, Span.of(1.0, 1.0))),
        {"session": "0" * 32, "ttl_seconds": 60},
        201,
    ),
    Question(Request("PUT", "/kv/a", b"1", {"X-Session": "0"}), mod_index_of, PROBLEM, 409),
    Question(Request("GET", "/kv/a"), entry_of, {**PROBLEM, "code": "not_found"}, 404),
    Question(
        Request("GET", "/watch"),
        _follow,
        {**PROBLEM, "code": "compacted", "oldest_revision": 3},
        410,
    ),
]


def fuzz(given: bytes) -> set[str]:
    """Read a response. Declared: transport errors, retry signals and ClientError."""
    if not given:
        return set()
    number = given[0] % len(QUESTIONS)
    question = QUESTIONS[number]
    answer = _heard(question.request, given[1:])
    if isinstance(answer, str):
        return {answer}
    try:
        question.read(judge(question.request, answer))
    except (TryAgain, SessionLost, ClientError) as error:
        told = error if isinstance(error, ClientError) else error.error
        return {f"{number}: {type(error).__name__} {kind_of(told)}"}
    return {f"{number}: {answer.status}"}


def _heard(request: Request, said: bytes) -> Answer | str:
    """Parse with both clients and compare. Return the response or an error label."""
    one, other = _by_blocking(request, said), _by_asyncio(request, said)
    if not _is_http(said):  # the clients may disagree about invalid HTTP
        return one
    if isinstance(one, Answer) and isinstance(other, Answer):
        same = [(a.status, a.headers.items(), a.body) for a in (one, other)]
        require(same[0] == same[1], "the clients parse it differently", *same)
    else:
        require(
            isinstance(one, str) and isinstance(other, str),
            "only one client accepts it",
            one,
            other,
        )
    return one


def _is_http(said: bytes) -> bool:
    try:
        return len(taken_apart(said)) > 0
    except (Finding, ValueError):
        return False


def _by_blocking(request: Request, said: bytes) -> Answer | str:
    here, there = socket.socketpair()
    with here, there:
        there.sendall(said)
        there.shutdown(socket.SHUT_WR)
        timed = TimedSocket(here, time.monotonic() + 60)
        connection = sync_io.Connection(ENDPOINT, timed, {})
        try:
            connection.send_request(request, timed.deadline)
            return at_once(connection.answer(request))[0]
        except BROKEN as error:
            return kind_of(error)
        finally:
            connection.close()


class _Slow:
    """A socket that delivers a few bytes at a time."""

    deadline = 0.0

    def __init__(self, said: bytes) -> None:
        self._said = said

    async def receive(self) -> bytes:
        piece, self._said = self._said[:PIECE_BYTES], self._said[PIECE_BYTES:]
        return piece


def _by_asyncio(request: Request, said: bytes) -> Answer | str:
    slow: Any = _Slow(said)
    try:
        return at_once(aio.Connection(ENDPOINT, slow, {}).answer(request))[0]
    except BROKEN as error:
        return kind_of(error)


@contextmanager
def opened(_heard: Path | None = None) -> Iterator[Target]:
    """Yield the target, with a valid response to each request in each framing as seeds."""
    seeds = []
    for number, question in enumerate(QUESTIONS):
        body = _body_of(question.example)
        kind = "application/problem+json" if question.status >= 400 else "application/json"
        head = f"HTTP/1.1 {question.status} X\r\nContent-Type: {kind}\r\nX-Revision: 7\r\n"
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
