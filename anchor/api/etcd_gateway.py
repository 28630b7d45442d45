"""``/v3/…``: the HTTP side of etcd's JSON gateway. :mod:`anchor.etcd.gateway` has the encoding.

A request gets one response, except for ``lease/keepalive``, whose body may hold many requests, and
the calls that stream their responses, such as ``watch``. Each such response is a separate HTTP
chunk, because some clients parse chunk by chunk. The headers are sent with the first response, so
that the status can report an immediate failure.

Proxies close a stream that is silent for about a minute. An idle watch therefore gets a progress
notification, and an idle observer of an election gets a space. A space would end the watches of
older versions of etcd3gw, which parse every chunk.

An idle watch of lua-resty-etcd gets nothing, as in etcd. APISIX takes a notification for a restart
of etcd and reloads everything, or fails on its missing events. It renews a watch that is silent for
50 s, before a proxy closes it, and only that moves it away from a member that is cut off.
"""

from __future__ import annotations

import time
from contextlib import closing
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING

import gevent
from gevent import GreenletExit
from gevent.event import Event
from gevent.lock import Semaphore

from anchor.api.http.responses import Problem, Response, StreamedResponse, send
from anchor.api.http.wsgi import CONNECTION, read_request_body
from anchor.api.net.accounting import MeasuredStream
from anchor.api.net.streaming import StreamHandoff, run_while_connected
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.accounting import record_call
from anchor.etcd.error_mapping import cancel_reason, denial_to_etcd_error
from anchor.etcd.errors import Code, EtcdError, server_error
from anchor.etcd.gateway.decoding import (
    MAX_BODY_BYTES,
    RoundedRequestError,
    parse_request,
    parse_requests,
    too_large,
)
from anchor.etcd.gateway.encoding import (
    encode_error,
    encode_large_response,
    encode_response,
    encode_stream_error,
    encode_stream_response,
)
from anchor.etcd.gateway.paths import PATHS, method_at
from anchor.etcd.methods import WAITING_METHODS
from anchor.etcd.responses.chunked import ChunkedMessage
from anchor.etcd.responses.large import LargeResponse
from anchor.event_loop.internal_errors import CLIENT_MESSAGE, report
from anchor.event_loop.request_trace import spawn_with_context
from anchor.node.recorders.load_meter import ETCD_JSON, current_client
from anchor.replica.errors import Forbidden, NodeError, Unauthenticated

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    import falcon

    from anchor.api.net.connection import Connection
    from anchor.api.net.subscribers import WatchLimit
    from anchor.etcd.gateway import AnyMessage
    from anchor.etcd.methods import Service
    from anchor.node.monitoring.limit_monitor import LimitMonitor
    from anchor.node.recorders.load_meter import LoadMeter


_JSON_LINES = b"Content-Type: application/json\r\n"
_END = b"0\r\n\r\n"
_FIRST_RESPONSE_SECONDS = 1.0  # a watch that has not failed by then gets status 200
KEEP_ALIVE_SECONDS = 15.0


class GatewayError(Problem):
    """An etcd error, with the body that etcd's clients expect."""

    def __init__(self, error: EtcdError, encode: Callable[[EtcdError], tuple[int, bytes]]) -> None:
        status, self._body = encode(error)
        super().__init__(status, error.code.name.lower(), error.text)

    def to_response(self, leader_id: str | None, *, is_read: bool = False) -> Response:  # noqa: ARG002 - the format has no such fields
        """Return the HTTP response."""
        return Response(self.status, _JSON_LINES, self._body)


def _in_gateway_format(error: Exception) -> Exception:
    """Give etcd's errors and bugs the body that etcd's clients expect. A bug is reported."""
    if isinstance(error, Problem | NodeError):
        return error
    if not isinstance(error, EtcdError):
        report("a request", error)
        error = EtcdError(Code.INTERNAL, CLIENT_MESSAGE)
    return GatewayError(error, encode_error)


class UnaryGateway:
    """Serves the unary calls, for both the fast path and Falcon."""

    def __init__(
        self, service: Service, error_response: Callable[[Exception], Response], meter: LoadMeter
    ) -> None:
        self._service = service
        self._meter = meter
        self._error_response = error_response

    def handle(
        self, path: str, read_body: Callable[[], bytes], **options: bool
    ) -> Response | StreamedResponse:
        """Serve a request for a path below ``/v3/``, with options for its method. Never raises."""
        name, request, request_bytes = "", None, 0
        try:
            kind, name, _ = PATHS[path]
            body = read_body()
            request, request_bytes = parse_request(kind, body), len(body)
            del body  # The call may wait for a long time.
            response = getattr(self._service, name)(request, **options)
            if isinstance(response, LargeResponse):
                count = partial(self.count, name, request, request_bytes)
                chunks = MeasuredStream(encode_large_response(response), count)
                return StreamedResponse(_JSON_LINES, chunks)
            encoded = encode_response(response)
        except Exception as error:  # noqa: BLE001 - every error becomes a response
            self.count(name, request, request_bytes)
            return self._error_response(_in_gateway_format(error))
        self.count(name, request, request_bytes, len(encoded))
        return Response(200, _JSON_LINES, encoded)

    def count(
        self,
        name: str,
        request: AnyMessage | None = None,
        request_bytes: int = 0,
        response_bytes: int = 0,
    ) -> None:
        """Count a call of the current client for ``GET /top``."""
        if weight := self._meter.sample(request_bytes + response_bytes):
            record_call(
                self._meter, weight, current_client(ETCD_JSON), name, request, response_bytes
            )

    def auth_error_response(self, path: str, error: Exception, token: bytes | None) -> Response:
        """Count a call that was denied, and convert its error to a response."""
        self.count(PATHS[path].name if path in PATHS else "")
        if isinstance(error, NodeError):
            error = GatewayError(denial_to_etcd_error(error, token), encode_error)
        return self._error_response(error)

    @staticmethod
    def overload_error() -> Problem:
        """Return the error for a request that admission control refuses."""
        error = server_error(Code.RESOURCE_EXHAUSTED, "too many requests")
        return GatewayError(error, encode_error)

    @staticmethod
    def unsent_response_error() -> Problem:
        """Return the error for a response that does not fit into memory.

        A write may have applied.
        """
        return GatewayError(server_error(Code.UNAVAILABLE, "request timed out"), encode_error)


class GatewayHandler:
    """Serves the calls below ``/v3/`` that reach Falcon."""

    def __init__(
        self, service: Service, unary: UnaryGateway, watch_limit: WatchLimit, monitor: LimitMonitor
    ) -> None:
        self._service = service
        self._unary = unary
        self._monitor = monitor
        self._watch_limit = watch_limit

    def serve(self, req: falcon.Request, resp: falcon.Response, call: str) -> None:
        """Serve a call."""
        try:
            method = method_at(call)
        except EtcdError as error:
            raise GatewayError(error, encode_error) from None
        if method.name in WAITING_METHODS:
            send(self._wait(call, req), resp)
            return
        if method.name == "authenticate" and req.get_param("revocable") == "true":
            send(self._unary.handle(call, lambda: _body_of(req), is_revocable=True), resp)
            return
        if not method.is_streaming:
            send(self._unary.handle(call, lambda: _body_of(req)), resp)
            return
        self._unary.count(method.name)
        requests = parse_requests(method.request_type, _body_of(req))
        handler = getattr(self._service, method.name)
        if method.name == "watch":
            handler = partial(handler, as_json=True)
        try:
            resp.stream = (
                _respond_to_each(handler, requests)
                if method.name == "lease_keep_alive"
                else self._watch(handler, requests, req, is_watch=method.name == "watch")
            )
        except EtcdError as error:
            if isinstance(error, RoundedRequestError):
                address, _, _ = current_client(ETCD_JSON)
                self._monitor.record_rounded_watch(address, error.text)
            raise GatewayError(error, encode_stream_error) from None
        resp.content_type = "application/json"

    def _wait(self, call: str, req: falcon.Request) -> Response | StreamedResponse:
        """Serve a call that waits for as long as its client does. It counts as a watch."""
        bodies, connection = [_body_of(req)], req.env.get(CONNECTION)  # dropped once parsed
        if connection is not None:
            connection.reservations.release_body()  # the service limits the memory of waiting calls
        with self._watch_limit.slot():
            response = run_while_connected(
                connection and connection.sock, lambda: self._unary.handle(call, bodies.pop)
            )
        if response is None:
            raise GatewayError(EtcdError(Code.CANCELLED, "context canceled"), encode_error)
        return response

    def _watch(
        self,
        handler: Callable[..., None],
        requests: Iterator[AnyMessage],
        req: falcon.Request,
        *,
        is_watch: bool,
    ) -> StreamHandoff:
        self._watch_limit.check()
        chunked = req.env["SERVER_PROTOCOL"] != "HTTP/1.0"
        is_lua = (req.user_agent or "").startswith("lua-resty-http/")
        watcher = WatchStream(
            handler,
            requests,
            self._watch_limit,
            chunked=chunked,
            is_watch=is_watch,
            sends_progress=is_watch and not is_lua,
        )
        watcher.begin()
        return StreamHandoff(watcher)


def reject_v2(_req: falcon.Request, _resp: falcon.Response, path: str) -> None:  # noqa: ARG001 - every path gets the same error
    """Tell a client of etcd's old API with 501 that it is not supported."""
    text = "anchor has no v2 API; use v3, and see `anchor.pyz help etcd`"
    raise GatewayError(EtcdError(Code.UNIMPLEMENTED, text), encode_error)


def auth_error_for(path: str, error: NodeError, token: bytes | None) -> GatewayError:
    """Convert an authorization error to the format that etcd uses for the call at this path."""
    etcd_error = denial_to_etcd_error(error, token)
    if PATHS[path].name == "watch" and isinstance(error, Unauthenticated | Forbidden):
        return GatewayError(etcd_error, _as_cancelled_watch)
    return GatewayError(
        etcd_error, encode_stream_error if PATHS[path].is_streaming else encode_error
    )


def _as_cancelled_watch(error: EtcdError) -> tuple[int, bytes]:
    """Encode the error as etcd does: as a watch that was created and cancelled."""
    header = pb.ResponseHeader()
    response = pb.WatchResponse(
        header=header, watch_id=-1, created=True, canceled=True, cancel_reason=cancel_reason(error)
    )
    return 200, encode_stream_response(response)


def _body_of(req: falcon.Request) -> bytes:
    return read_request_body(req, lambda: GatewayError(too_large(), encode_error), MAX_BODY_BYTES)


def _respond_to_each(
    handler: Callable[..., None], requests: Iterator[AnyMessage]
) -> Iterator[bytes]:
    """Serve the first request now, and the others while the responses are being sent."""

    def responses() -> Iterator[bytes]:
        for request in requests:
            sent: list[AnyMessage] = []
            handler(iter((request,)), sent.append)
            yield from map(encode_stream_response, sent)

    remaining = responses()
    first = next(remaining, b"")
    return _stream_responses(first, remaining)


def _stream_responses(first: bytes, remaining: Iterator[bytes]) -> Iterator[bytes]:
    if first:
        yield first
    try:
        yield from remaining
    except EtcdError as error:
        yield encode_stream_error(error)[1]


class WatchStream:
    """A watch, or another call that streams its responses.

    The call runs and sends on its own greenlet. The connection's greenlet waits for the client to
    disconnect.
    """

    def __init__(  # noqa: PLR0913 - three are keyword-only switches
        self,
        handler: Callable[..., None],
        requests: Iterator[AnyMessage],
        watch_limit: WatchLimit,
        *,
        chunked: bool,
        is_watch: bool,
        sends_progress: bool,
    ) -> None:
        self.chunked = chunked
        # As in etcd. Python's ``http.client`` detaches the socket of a response that has
        # "Connection: close", and Patroni needs that socket to restart its watch after an election.
        self.keep_alive = chunked
        self._watch_limit = watch_limit
        self._has_response = Event()  # the first response is ready, or the call has ended
        self._has_connection = Event()
        self._connection: Connection | None = None
        self._error: EtcdError | None = None
        self._is_mid_response = False
        self._sending = Semaphore()
        self._sent_at = time.monotonic()
        self._is_watch = is_watch
        if sends_progress:
            requests = chain(requests, self._progress_requests())
        self._greenlet = spawn_with_context(self._call, handler, requests)

    def begin(self) -> None:
        """Wait briefly for the first response. Raises EtcdError if the call fails instead."""
        self._has_response.wait(_FIRST_RESPONSE_SECONDS)
        if self._error is not None:
            raise self._error

    def serve(self, connection: Connection) -> bool:
        """Let the call send its responses until it ends or the client disconnects."""
        self._connection = connection
        self._has_connection.set()
        release_slot = self._watch_limit.take()
        timer = gevent.get_hub().loop.timer(KEEP_ALIVE_SECONDS, KEEP_ALIVE_SECONDS)
        if not self._is_watch:
            timer.start(connection.wake)
        try:
            while not self._greenlet.dead:
                if self._is_idle and not self._is_watch:
                    with self._sending:
                        connection.send_stream(self._chunk(b" "))
                if not connection.sleep():
                    return False
        finally:
            timer.close()
            release_slot()
        if self._is_mid_response:  # only closing the connection can report the failure
            return False
        last = b"" if self._error is None else self._chunk(encode_stream_error(self._error)[1])
        connection.send_stream(last + (_END if self.chunked else b""))
        return True

    @property
    def _is_idle(self) -> bool:
        return not self._is_mid_response and time.monotonic() >= self._sent_at + KEEP_ALIVE_SECONDS

    def _progress_requests(self) -> Iterator[pb.WatchRequest]:
        while True:
            gevent.sleep(KEEP_ALIVE_SECONDS)
            if self._is_idle:
                yield pb.WatchRequest(progress_request=pb.WatchProgressRequest())

    def close(self) -> None:
        """End the call if it is still running."""
        self._greenlet.kill(block=False)

    def _call(self, handler: Callable[..., None], requests: Iterator[AnyMessage]) -> None:
        try:
            handler(requests, self._send)
        except EtcdError as error:
            self._error = error
        except OSError, GreenletExit:
            pass  # the client has disconnected; a stored GreenletExit would form a reference cycle
        except Exception as error:  # noqa: BLE001 - the client gets an error
            report("a watch", error)
            self._error = EtcdError(Code.INTERNAL, CLIENT_MESSAGE)
        finally:
            self._has_response.set()
            if self._connection is not None:
                self._connection.wake()

    def _send(self, response: AnyMessage | bytes | ChunkedMessage) -> None:
        """Send one response. Responses with events are already encoded as JSON."""
        self._has_response.set()
        self._has_connection.wait()
        assert self._connection is not None  # noqa: S101 - narrows the type
        self._sending.wait()  # for a keep-alive
        self._is_mid_response = True
        if not isinstance(response, ChunkedMessage):
            line = response if isinstance(response, bytes) else encode_stream_response(response)
            self._connection.send_stream(self._chunk(line))
        else:
            head, tail = (b"%x\r\n" % response.length, b"\r\n") if self.chunked else (b"", b"")
            with closing(response):
                for chunk in filter(None, chain((head,), response.chunks, (tail,))):
                    self._connection.send_stream(chunk)
        self._is_mid_response, self._sent_at = False, time.monotonic()

    def _chunk(self, line: bytes) -> bytes:
        return b"%x\r\n%b\r\n" % (len(line), line) if self.chunked else line
