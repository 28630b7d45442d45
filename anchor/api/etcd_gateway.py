"""``/v3/…``: the HTTP side of etcd's JSON gateway. :mod:`anchor.etcd.gateway` has the encoding.

A request gets one response, except for ``lease/keepalive``, whose body may hold many requests, and
``watch``, which runs until the client disconnects. Each of their responses is a separate HTTP
chunk, because some clients parse chunk by chunk. The headers are sent with the first response, so
that the status can report an immediate failure.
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
_BEGIN_SECONDS = 1.0  # a watch that has not failed by then gets status 200


class Refused(Problem):
    """An etcd error, with the body that etcd's clients expect."""

    def __init__(self, error: EtcdError, say: Callable[[EtcdError], tuple[int, bytes]]) -> None:
        status, self._body = say(error)
        super().__init__(status, error.code.name.lower(), error.text)

    def answer(self, leader_id: str | None) -> Answer:  # noqa: ARG002 - the format has no such field
        """Return the HTTP response."""
        return Answer(self.status, _JSON_LINES, self._body)


class Calls:
    """Serves the unary calls, for both the fast path and Falcon."""

    def __init__(self, service: Service, refuse: Callable[[Exception], Answer]) -> None:
        self._service = service
        self._refuse = refuse

    def handle(self, path: str, read_body: Callable[[], bytes]) -> Answer | StreamedAnswer:
        """Serve a request for a path below ``/v3/``. Never raises."""
        try:
            kind, name, _ = PATHS[path]
            answer = handler_of(self._service, name)(request_of(kind, read_body()))
            if isinstance(answer, LargeResponse):
                return StreamedAnswer(_JSON_LINES, stream_of(answer))
            return Answer(200, _JSON_LINES, answer_of(answer))
        except EtcdError as error:
            return self._refuse(Refused(error, refusal_of))
        except Exception as error:  # noqa: BLE001 - every error becomes a response
            return self._refuse(error)

    def refuse(self, error: Exception, token: bytes | None) -> Answer:
        """Convert an authentication or authorization error to a response."""
        if isinstance(error, NodeError):
            error = Refused(refusal_of_call(error, token), refusal_of)
        return self._refuse(error)

    @staticmethod
    def untold() -> Problem:
        """Return the error for a response that does not fit into memory.

        A write may have applied.
        """
        return Refused(failed(Code.UNAVAILABLE, "request timed out"), refusal_of)


class Gateway:
    """The Falcon resource for ``/v3/…``."""

    def __init__(self, service: Service, calls: Calls, places: Places) -> None:
        self._service = service
        self._calls = calls
        self._places = places

    def on_post(self, req: falcon.Request, resp: falcon.Response, call: str) -> None:
        """Serve a call."""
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
    """Convert an authorization error to the format that etcd uses for the call at this path."""
    refusal = refusal_of_call(error, token)
    if PATHS[path].name == "watch" and isinstance(error, Unauthenticated | Forbidden):
        return Refused(refusal, _never_watched)
    return Refused(refusal, end_of if PATHS[path].streams else refusal_of)


def _never_watched(error: EtcdError) -> tuple[int, bytes]:
    """Encode the error as etcd does: as a watch that was created and cancelled."""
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
    """Serve the first request now, and the others while the responses are being sent."""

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
    """A streaming watch call.

    The call runs and sends on its own greenlet. The connection's greenlet waits for the client to
    disconnect.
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
        self._begun = Event()  # the first response is ready, or the call has ended
        self._served = Event()
        self._connection: Connection | None = None
        self._error: EtcdError | None = None
        self._is_mid_response = False
        self._greenlet = spawn_on_behalf(self._call, do, requests)

    def begin(self) -> None:
        """Wait briefly for the first response. Raises EtcdError if the call fails instead."""
        self._begun.wait(_BEGIN_SECONDS)
        if self._error is not None:
            raise self._error

    def serve(self, connection: Connection) -> None:
        """Let the call send its responses until it ends or the client disconnects."""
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
        """End the call if it is still running."""
        self._greenlet.kill(block=False)

    # ----------------------------------------------------------------- on the call's greenlet

    def _call(self, do: Callable[..., None], requests: Iterator[AnyMessage]) -> None:
        try:
            do(requests, self._send, as_json=True)
        except EtcdError as error:
            self._error = error
        except OSError:
            pass  # the client has disconnected
        except Exception as error:  # noqa: BLE001 - the client gets an error
            _log.error("a watch failed unexpectedly: %r", error, exc_info=error)
            self._error = EtcdError(Code.INTERNAL, "internal error; see the node's log")
        finally:
            self._begun.set()
            if self._connection is not None:
                self._connection.rouse()

    def _send(self, answer: AnyMessage | bytes | ChunkedMessage) -> None:
        """Send one response. Responses with events are already encoded as JSON."""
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
