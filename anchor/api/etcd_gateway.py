"""``/v3/…``: etcd's calls by HTTP, in JSON. What they say is :mod:`anchor.etcd.gateway`'s business.

A request gets one answer, but for ``lease/keepalive``, whose body may have many, and ``watch``,
which ends when the client leaves. Their answers come in chunks of their own: there are clients that
take a chunk for an answer. The head goes out with the first one, so that its status can say if the
call failed at once.
"""

from __future__ import annotations

import logging
from contextlib import closing
from itertools import chain
from typing import TYPE_CHECKING

from gevent.event import Event

from anchor.api.auth.authorizer import refusal_of_call
from anchor.api.http.responses import Answer, Problem, StreamedAnswer, send
from anchor.api.http.wsgi import body_of
from anchor.api.net.streaming import TakenOver
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError, failed
from anchor.etcd.gateway import (
    MAX_BODY_BYTES,
    PATHS,
    answer_of,
    call_at,
    end_of,
    refusal_of,
    request_of,
    requests_of,
    result_of,
    stream_of,
    too_large,
)
from anchor.etcd.methods import handler_of
from anchor.etcd.responses.chunked import ChunkedMessage
from anchor.etcd.responses.large import LargeResponse
from anchor.replica.errors import Forbidden, NodeError, Unauthenticated
from anchor.system.context_spawn import spawn_on_behalf

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    import falcon

    from anchor.api.net.connections import Connection
    from anchor.api.net.watch_limit import Places
    from anchor.etcd.gateway import AnyMessage
    from anchor.etcd.methods import Service

_log = logging.getLogger("anchor.api")

_JSON_LINES = b"Content-Type: application/json\r\n"
_END = b"0\r\n\r\n"
_BEGIN_SECONDS = 1.0  # who has said nothing by then did not fail at once


class Refused(Problem):
    """An error of etcd's, which its clients read in its own way."""

    def __init__(self, error: EtcdError, say: Callable[[EtcdError], tuple[int, bytes]]) -> None:
        status, self._body = say(error)
        super().__init__(status, error.code.name.lower(), error.text)

    def answer(self, leader_id: str | None) -> Answer:  # noqa: ARG002 - there is no place for it
        """Say it."""
        return Answer(self.status, _JSON_LINES, self._body)


class Calls:
    """Does the calls that have one answer, whichever path they come by."""

    def __init__(self, service: Service, refuse: Callable[[Exception], Answer]) -> None:
        self._service = service
        self._refuse = refuse

    def handle(self, path: str, read_body: Callable[[], bytes]) -> Answer | StreamedAnswer:
        """Answer a request for a path below ``/v3/``; never raises."""
        try:
            kind, name, _ = PATHS[path]
            answer = handler_of(self._service, name)(request_of(kind, read_body()))
            if isinstance(answer, LargeResponse):
                return StreamedAnswer(_JSON_LINES, stream_of(answer))
            return Answer(200, _JSON_LINES, answer_of(answer))
        except EtcdError as error:
            return self._refuse(Refused(error, refusal_of))
        except Exception as error:  # noqa: BLE001 - whatever it is, it becomes an answer
            return self._refuse(error)

    def refuse(self, error: Exception, token: bytes | None) -> Answer:
        """Say why somebody with this token may not do one of them."""
        if isinstance(error, NodeError):
            error = Refused(refusal_of_call(error, token), refusal_of)
        return self._refuse(error)

    @staticmethod
    def untold() -> Problem:
        """Say so where there is no room for an answer: the call may have written something."""
        return Refused(failed(Code.UNAVAILABLE, "request timed out"), refusal_of)


class Gateway:
    """``/v3/…``, as Falcon carries it."""

    def __init__(self, service: Service, calls: Calls, places: Places) -> None:
        self._service = service
        self._calls = calls
        self._places = places

    def on_post(self, req: falcon.Request, resp: falcon.Response, call: str) -> None:
        """Do a call."""
        try:
            asked = call_at(call)
        except EtcdError as error:
            raise Refused(error, refusal_of) from None
        if not asked.streams:
            send(self._calls.handle(call, lambda: _body_of(req)), resp)
            return
        requests = requests_of(asked.request, _body_of(req))
        do = getattr(self._service, asked.name)
        try:
            resp.stream = self._watch(do, requests, req) if call == "watch" else _each(do, requests)
        except EtcdError as error:
            raise Refused(error, end_of) from None
        resp.content_type = "application/json"

    def _watch(
        self, do: Callable[..., None], requests: Iterator[AnyMessage], req: falcon.Request
    ) -> TakenOver:
        self._places.check()
        chunked = req.env["SERVER_PROTOCOL"] != "HTTP/1.0"
        watcher = Watcher(do, requests, self._places, chunked=chunked)
        watcher.begin()
        return TakenOver(watcher)


def refused_before(path: str, error: NodeError, token: bytes | None) -> Refused:
    """Say why somebody with this token may not do the call at a path, as its answers would."""
    refusal = refusal_of_call(error, token)
    if PATHS[path].name == "watch" and isinstance(error, Unauthenticated | Forbidden):
        return Refused(refusal, _never_watched)
    return Refused(refusal, end_of if PATHS[path].streams else refusal_of)


def _never_watched(error: EtcdError) -> tuple[int, bytes]:
    """Say it as etcd does: the watch was made, and is over."""
    code = error.code.name.title().replace("_", "")
    why = f"rpc error: code = {code} desc = {error.text}"
    header = pb.ResponseHeader()
    answer = pb.WatchResponse(
        header=header, watch_id=-1, created=True, canceled=True, cancel_reason=why
    )
    return 200, result_of(answer)


_TOO_LARGE = Refused(too_large(), refusal_of)


def _body_of(req: falcon.Request) -> bytes:
    return body_of(req, _TOO_LARGE, MAX_BODY_BYTES)


def _each(do: Callable[..., None], requests: Iterator[AnyMessage]) -> Iterator[bytes]:
    """Answer the first request, and the others while the answers are sent."""

    def answers() -> Iterator[bytes]:
        for request in requests:
            told: list[AnyMessage] = []
            do(iter((request,)), told.append)
            yield from map(result_of, told)

    others = answers()
    first = next(others, b"")
    return _from_first(first, others)


def _from_first(first: bytes, others: Iterator[bytes]) -> Iterator[bytes]:
    if first:
        yield first
    try:
        yield from others
    except EtcdError as error:
        yield end_of(error)[1]


class Watcher:
    """Who is told something for as long as it listens.

    The call has a greenlet of its own, which sends. The connection's waits for the client to leave.
    """

    def __init__(
        self,
        do: Callable[..., None],
        requests: Iterator[AnyMessage],
        places: Places,
        *,
        chunked: bool,
    ) -> None:
        self.chunked = chunked
        self._places = places
        self._begun = Event()  # something was said, or never will be
        self._served = Event()
        self._connection: Connection | None = None
        self._error: EtcdError | None = None
        self._is_mid_response = False
        self._greenlet = spawn_on_behalf(self._call, do, requests)

    def begin(self) -> None:
        """Wait for the first answer, if it comes soon; raises an EtcdError instead of one."""
        self._begun.wait(_BEGIN_SECONDS)
        if self._error is not None:
            raise self._error

    def serve(self, connection: Connection) -> None:
        """Have all answers sent, until the client leaves or the call ends."""
        self._connection = connection
        self._served.set()
        self._places.taken += 1
        try:
            while not self._greenlet.dead:
                if not connection.rest():
                    return
        finally:
            self._places.taken -= 1
        if self._is_mid_response:  # only closing the connection can report the failure
            return
        last = b"" if self._error is None else self._piece(end_of(self._error)[1])
        connection.send_patiently(last + (_END if self.chunked else b""))
        connection.linger()

    def close(self) -> None:
        """End the call, if it has not ended."""
        self._greenlet.kill(block=False)

    # ----------------------------------------------------------------- on the call's greenlet

    def _call(self, do: Callable[..., None], requests: Iterator[AnyMessage]) -> None:
        try:
            do(requests, self._send, as_json=True)
        except EtcdError as error:
            self._error = error
        except OSError:
            pass  # the client is gone
        except Exception as error:  # noqa: BLE001 - the client is told that it is over
            _log.error("a watch failed unexpectedly: %r", error, exc_info=error)
            self._error = EtcdError(Code.INTERNAL, "something went wrong here; see the node's log")
        finally:
            self._begun.set()
            if self._connection is not None:
                self._connection.rouse()

    def _send(self, answer: AnyMessage | bytes | ChunkedMessage) -> None:
        """Send one response. Those with events are JSON already."""
        self._begun.set()
        self._served.wait()
        assert self._connection is not None  # noqa: S101 - narrows the type
        self._is_mid_response = True
        if not isinstance(answer, ChunkedMessage):
            line = answer if isinstance(answer, bytes) else result_of(answer)
            self._connection.send_patiently(self._piece(line))
        else:
            head, tail = (b"%x\r\n" % answer.length, b"\r\n") if self.chunked else (b"", b"")
            with closing(answer):
                for chunk in filter(None, chain((head,), answer.chunks, (tail,))):
                    self._connection.send_patiently(chunk)
        self._is_mid_response = False

    def _piece(self, line: bytes) -> bytes:
        return b"%x\r\n%b\r\n" % (len(line), line) if self.chunked else line
