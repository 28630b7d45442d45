"""Accounts for HTTP requests: for ``/metrics``, ``GET /top`` and ``GET /slow``.

A request that the event loop serves takes one call, ``finish_callback``. One that has a greenlet is
counted when its response is built, so that nothing holds its bodies while a slow client reads, and
timed by ``finish`` once that is sent. etcd's calls have :mod:`anchor.etcd.accounting`.

Each route declares what is recorded of it (``Tracking``). An operation is named after its route,
never after its target, which may contain a session id.
"""

from __future__ import annotations

import re
from collections import Counter
from enum import Flag, auto
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING
from urllib.parse import unquote_to_bytes

from anchor.api.http.fast_parser import KEEP_ALIVE_ROUTE
from anchor.api.http.target import KEY_PREFIX, KEY_ROUTE, origin_form, path_form
from anchor.api.http.wsgi import BODY_BYTES
from anchor.api.net.connection import DISCONNECTED
from anchor.api.net.streaming import StreamHandoff
from anchor.etcd.errors import Code
from anchor.etcd.gateway.encoding import http_status
from anchor.etcd.gateway.paths import PATHS
from anchor.etcd.methods import TIMED_METHODS
from anchor.event_loop.request_trace import Trace
from anchor.fsm import Write, decode_command, prefix_end
from anchor.node.recorders.load_meter import (
    ETCD_JSON,
    HTTP,
    Access,
    current_client,
    once_per_key,
    transaction_accesses,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    import falcon

    from anchor.api.http.responses import Response
    from anchor.api.net.connection import Connection
    from anchor.api.net.connections import Connections
    from anchor.api.net.subscribers import WatchLimit
    from anchor.etcd.grpc import GrpcServer
    from anchor.fsm import Transaction
    from anchor.node.recorders.load_meter import Client, LoadMeter
    from anchor.node.recorders.slow_requests import SlowRecorder

NO_ROUTE = "none"  # unknown path, unsupported method or malformed request
TRANSACTION = "anchor.transaction"
"""Environ key for the parsed body of ``POST /txn``."""

_READS = frozenset(("GET", "HEAD"))
_MALFORMED_OR_ANONYMOUS = 400, 401  # Such a request counts for its client only.

_LINE = re.compile(rb"(GET|HEAD|PUT|POST|DELETE) (\S+) ")
_GATEWAY = re.compile(rb"/v3(?:beta)?/(.+)")


class Tracking(Flag):
    """What ``top`` and ``slow`` record of a route. etcd's gateway records its own calls."""

    NONE = 0  # such as monitoring
    COUNTED = auto()  # ``top`` counts it for its client, and a transaction for its keys
    KEYS_IN_QUERY = auto()  # and for the key, prefix or lock in its query, or else for all keys
    TIMED = auto()  # it is expected to respond promptly, so ``slow`` times it


class HttpAccounting:
    """The HTTP requests of a node. It is also the Falcon middleware that counts Falcon's."""

    def __init__(self, meter: LoadMeter, slow: SlowRecorder) -> None:
        self.meter = meter
        self.slow = slow
        self.connections: Connections | None = None
        self.grpc_server: GrpcServer | None = None
        self.watch_limit: WatchLimit | None = None  # counts the watch streams of all APIs
        self.probe_paths: set[bytes] = set()  # of the routes that overflow connections may use
        self._by_status = [0] * 600  # the requests for single keys, which most are
        self._by_route: Counter[tuple[str, int]] = Counter()
        self._counted_routes: set[str] = set()
        self._query_routes: set[str] = set()
        self._timed_routes: dict[str, re.Pattern[bytes]] = {}

    def track(self, route: str, tracking: Tracking) -> None:
        """Record the requests for the path of a route from now on, whatever their method."""
        if Tracking.COUNTED in tracking:
            self._counted_routes.add(route)
        if Tracking.KEYS_IN_QUERY in tracking:
            self._query_routes.add(route)
        if Tracking.TIMED in tracking:
            self._timed_routes[route] = re.compile(re.sub(r"\{\w+\}", "[^/]+", route).encode())

    def finish_callback(self, connection: Connection, request: bytes, response: Response) -> None:
        """Account for a request for one key that had no greenlet. Call it in the callback."""
        self._by_status[response.status] += 1
        if weight := self.meter.sample(len(request) + len(response.body)):
            self._record_key(weight, connection, request, len(request), response)
        seconds = monotonic() - connection.received_at
        if seconds >= self.slow.threshold_seconds:
            self._record_slow(connection, request, response.status, seconds, None)

    def count_key(
        self, connection: Connection, buffer: bytes, end: int, response: Response
    ) -> None:
        """Count the request for one key that a greenlet has served from ``buffer[:end]``."""
        self._by_status[response.status] += 1
        if weight := self.meter.sample(end + len(response.body)):
            self._record_key(weight, connection, buffer, end, response)

    def count_keep_alive(self, connection: Connection, size_bytes: int, response: Response) -> None:
        """Count a keep-alive that the fast parser has accepted."""
        self.count_status(response.status, KEEP_ALIVE_ROUTE)
        if weight := self.meter.sample(size_bytes + len(response.body)):
            self.meter.record(
                weight, current_client(HTTP, connection.host), Access(None, False, True, 0)
            )

    def count_status(self, status: int, route: str = NO_ROUTE) -> None:
        """Count a response for ``/metrics`` only."""
        self._by_route[route, status] += 1

    def finish(self, connection: Connection, line: bytes, trace: Trace) -> None:
        """Time a request that had a greenlet. ``line`` starts with its method and target."""
        seconds = monotonic() - trace.started_at
        if seconds >= self.slow.threshold_seconds and connection.status:
            self._record_slow(connection, line, connection.status, seconds, trace)

    def _record_key(
        self, weight: float, connection: Connection, buffer: bytes, end: int, response: Response
    ) -> None:
        head_bytes = buffer.index(b"\r\n\r\n") + 4
        method, target, _ = buffer[:head_bytes].split(b" ", 2)
        status, is_write = response.status, method not in {b"GET", b"HEAD"}
        key = None if status in _MALFORMED_OR_ANONYMOUS else _key_in(target)
        size_bytes = len(response.body) if method == b"GET" and status == 200 else end - head_bytes
        access = Access(key, False, is_write, size_bytes)
        self.meter.record(weight, current_client(HTTP, connection.host), access)

    def _record_slow(
        self, connection: Connection, line: bytes, status: int, seconds: float, trace: Trace | None
    ) -> None:
        """Record a slow request. One without a trace is always timed, so it is described last."""
        if trace is None:
            if not self.slow.admits(seconds):
                return
            trace = Trace.of_callback(connection.received_at)
            described = _describe(trace, line, self._timed_routes)
        elif (described := _describe(trace, line, self._timed_routes)) and not self.slow.admits(
            seconds
        ):
            return
        if described is not None:
            # A missing key or a condition that does not hold is an ordinary outcome.
            failed = status == DISCONNECTED or (status >= 400 and status not in {404, 412})
            text = "disconnected" if status == DISCONNECTED else str(status)
            self.slow.record(trace, *described, text, failed=failed, client=connection.host)

    def process_response(
        self, req: falcon.Request, resp: falcon.Response, _resource: object, _succeeded: object
    ) -> None:
        """Count a request now, or once its streamed response has been sent."""
        route, status = req.uri_template, resp.status_code
        self.count_status(status, route or NO_ROUTE)
        if route not in self._counted_routes:
            return
        if route == "/kv" and req.method == "POST" and status == 200:
            return  # An import records its own lines.
        key, is_prefix = (
            (None, False)
            if status in _MALFORMED_OR_ANONYMOUS
            else _subject(req, self._query_routes)
        )
        access = Access(key, is_prefix, req.method not in _READS, req.env.get(BODY_BYTES, 0))
        record = partial(self._record, current_client(HTTP), access, req.env.get(TRANSACTION))
        if status != 200 or req.method == "HEAD" or isinstance(resp.stream, StreamHandoff):
            record(0)
        elif resp.stream is None:
            record(len(resp.data or b""))
        else:
            resp.stream = MeasuredStream(resp.stream, record)  # type: ignore[arg-type]

    def _record(
        self, client: Client, access: Access, transaction: Transaction | None, response_bytes: int
    ) -> None:
        weight = self.meter.sample(access.size_bytes + response_bytes)
        if not weight:
            return
        if transaction is not None:
            accesses = once_per_key(transaction_accesses(transaction), response_bytes)
            self.meter.record_many(weight, client, accesses, lambda each: each)
        elif access.is_write:
            self.meter.record(weight, client, access)
        else:
            self.meter.record(weight, client, access._replace(size_bytes=response_bytes))

    def totals(self) -> dict[tuple[str, int], int]:
        """Return the number of responses by route and status.

        For a gRPC call, the route is the method path and the status is that of the JSON gateway.
        """
        counts = Counter(
            {(KEY_ROUTE, i): count for i, count in enumerate(self._by_status) if count}
        )
        if self.grpc_server is not None:
            for path, code, count in self.grpc_server.status_counts():
                if code is not Code.CANCELLED:  # the client got no response
                    counts[path or NO_ROUTE, http_status(code)] += count
        return counts + self._by_route


def record_import(meter: LoadMeter, commands: list[bytes], size_bytes: int) -> None:
    """Record a batch of the current client's import as one write per line."""
    if weight := meter.sample(size_bytes):
        meter.record_many(weight, current_client(HTTP), commands, _access_of_command)


def _access_of_command(command: bytes) -> Access:
    write = decode_command(command)
    assert isinstance(write, Write)  # noqa: S101 - an import has no other commands
    return Access(write.key, False, True, len(write.value or b""))


def _key_in(target: bytes) -> bytes | None:
    return unquote_to_bytes(path_form(target)[len(KEY_PREFIX) :].partition(b"?")[0]) or None


def _subject(req: falcon.Request, query_routes: set[str]) -> tuple[bytes | None, bool]:
    """Return the key or the prefix that a request names, and whether it is a prefix."""
    if req.uri_template == KEY_ROUTE:
        return _key_in(origin_form(req.env["RAW_URI"].encode("latin-1"))), False
    if req.uri_template not in query_routes or req.method == "POST":
        return None, False
    return _subject_in(req.env["QUERY_STRING"].encode("latin-1"))


def _subject_in(query: bytes) -> tuple[bytes, bool]:
    """Return the key or the prefix that a query names, and whether it is a prefix."""
    for field in query.split(b"&"):
        name, _, value = field.partition(b"=")
        if name in {b"key", b"prefix", b"name"}:
            subject = unquote_to_bytes(value.replace(b"+", b" "))
            if name == b"name":  # of a lock, which stands for the keys of its queue
                return subject + b"/", True
            return subject, name == b"prefix"
    return b"", True


def _describe(
    trace: Trace, line: bytes, timed_routes: dict[str, re.Pattern[bytes]]
) -> tuple[str, str] | None:
    """Return the API and the operation, and put the keys into the trace. None: it is not timed."""
    if (parts := _LINE.match(line)) is None:
        return None
    method = parts[1]
    path, _, query = path_form(origin_form(parts[2])).partition(b"?")
    if gateway := _GATEWAY.fullmatch(path):
        return _describe_gateway_call(gateway[1].decode("latin-1"))
    parameters = dict(field.partition(b"=")[::2] for field in query.split(b"&"))
    if path.startswith(KEY_PREFIX):
        trace.key = unquote_to_bytes(path[len(KEY_PREFIX) :])
        return None if b"wait" in parameters else (HTTP, f"{method.decode()} {KEY_ROUTE}")
    route = next((name for name, pattern in timed_routes.items() if pattern.fullmatch(path)), None)
    if route is None:
        return None
    key, is_prefix = _subject_in(query)
    if key:
        trace.key = key
        if is_prefix:
            trace.range_end = prefix_end(key)
    return HTTP, f"{method.decode()} {route}"


def _describe_gateway_call(path: str) -> tuple[str, str] | None:
    operation = TIMED_METHODS.get(PATHS[path].name) if path in PATHS else None
    return None if operation is None else (ETCD_JSON, operation)


class MeasuredStream:
    """A response stream that reports how many bytes it has produced when it is closed."""

    def __init__(self, chunks: Iterable[bytes], on_close: Callable[[int], None]) -> None:
        self._chunks = chunks
        self._on_close: Callable[[int], None] | None = on_close
        self._size_bytes = 0

    def __iter__(self) -> Iterator[bytes]:
        return map(self._measure, self._chunks)  # A generator would keep the last chunk alive.

    def _measure(self, chunk: bytes) -> bytes:
        self._size_bytes += len(chunk)
        return chunk

    def close(self) -> None:
        """Close the underlying stream. This is idempotent."""
        on_close, self._on_close = self._on_close, None
        if (close := getattr(self._chunks, "close", None)) is not None:
            close()
        if on_close is not None:
            on_close(self._size_bytes)
