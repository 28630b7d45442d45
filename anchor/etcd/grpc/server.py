"""The gRPC server: dispatches the calls of all connections and enforces their deadlines."""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from contextlib import nullcontext, suppress
from contextvars import Context
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, Any, Protocol

import gevent
from gevent import Greenlet, GreenletExit, get_hub, getcurrent
from gevent.hub import Waiter
from google.protobuf.message import Message

from anchor.admission.control import AdmissionControl
from anchor.admission.fair_queue import Ticket
from anchor.admission.priorities import ALWAYS_ORDINARY_CALLS, Priority, priority_of_call
from anchor.admission.timeouts import max_wait
from anchor.conventions.client_limits import ClientCounts, LimitUse
from anchor.etcd.errors import Code, EtcdError, server_error
from anchor.etcd.grpc import frames
from anchor.etcd.grpc.call import KEEP_ALIVE, NEVER, PLAIN_HTTP, Call, Handler
from anchor.etcd.grpc.connection import Connection
from anchor.etcd.grpc.http_bridge import serve_http
from anchor.etcd.grpc.request_body import (
    BodyQueue,
    PlainBody,
    RequestBody,
    RequestQueue,
    parse_request,
)
from anchor.etcd.grpc.resources import TOO_MANY, NodeResources
from anchor.etcd.grpc.response_memory import CHUNK_BYTES, is_read_only
from anchor.etcd.methods import AUTH_METHODS, METHODS, READ_METHODS, WAITING_METHODS
from anchor.etcd.require_leader import check_leader, require_leader
from anchor.etcd.responses.chunked import ChunkedMessage
from anchor.etcd.responses.large import serialize
from anchor.event_loop import aligned_timers
from anchor.event_loop.internal_errors import CLIENT_MESSAGE, report
from anchor.event_loop.request_trace import (
    Trace,
    client_address,
    current_message,
    current_requester,
    current_trace,
    long_wait_listener,
    spawn_with_context,
    stream_reporter,
)
from anchor.security.access_policy import CALL_REQUIREMENTS, Requirement, current_caller

if TYPE_CHECKING:
    from collections.abc import Callable, Hashable, Iterator

    from greenlet import greenlet

    from anchor.etcd.grpc.request_head import RequestHead
    from anchor.etcd.grpc.socket_protocol import ClientSocket, WatchLimit
    from anchor.etcd.methods import Method, Service
    from anchor.etcd.require_leader import LeaderSource
    from anchor.etcd.services.fast_path import FastPathService

    type Authenticate = Callable[[bytes | None, ClientSocket, str], None]
    """Authenticates a call, given its token, its connection and the method name.

    It sets the caller's identity for the current greenlet, or raises an EtcdError.
    """


SWEEP_SECONDS = 0.4
_REQUEST_ARRIVAL_SECONDS = 10.0  # for the request of a unary call to arrive
_WATCH = "watch"
_ORDINARY = Priority.ORDINARY
# Other streams bypass admission control, because etcd's clients do not open them again if refused.
_ADMITTED_STREAMS = WAITING_METHODS | {"range_stream"}
_HTTP_HANDLER = Handler(
    Message.FromString,
    serve_http,
    is_streaming=True,
    name=PLAIN_HTTP,
    status_counts=[0] * len(Code),
)
_MAX_IDLE_WORKERS = 256  # worker greenlets kept for reuse
# A raw greenlet can be switched to immediately; gevent's is scheduled by the event loop.
_RawGreenlet: type[greenlet] = Greenlet.__mro__[1]


class Accounting(Protocol):
    """What the server reports of its calls: see :mod:`anchor.etcd.accounting`."""

    def finish(
        self, host: str, call: Call, trace: Trace | None = None, response_bytes: int = 0
    ) -> None: ...

    def count(self, host: str, call: Call, response_bytes: int = 0) -> None: ...

    def time(self, host: str, call: Call, trace: Trace | None, code: int) -> None: ...


class GrpcServer:
    """Serves etcd's API over gRPC. Run ``run_sweeper`` in a greenlet."""

    def __init__(  # noqa: PLR0913, PLR0917 - injected dependencies
        self,
        service: Service,
        store: LeaderSource,
        accounting: Accounting,
        authenticate: Authenticate,
        fast_path: FastPathService | None = None,
        watch_limit: WatchLimit | None = None,
        admission: AdmissionControl | None = None,
    ) -> None:
        """Create the server. ``fast_path`` serves the most common calls without a greenlet.

        ``watch_limit`` counts the watch streams. Its limit also applies, separately, to the streams
        of every other streaming method.
        """
        self.resources = NodeResources()
        self.accounting = accounting
        self.admission = admission or AdmissionControl()
        self._watch_limit = watch_limit
        self._open_streams: defaultdict[str, ClientCounts] = defaultdict(
            ClientCounts
        )  # by method name
        if watch_limit is not None:
            self._open_streams[_WATCH] = watch_limit.counts
        self._stream_clients: dict[Call, str] = {}
        # Takes the client, its token and the method's name. False: it has too many connections.
        self.admits_call: Callable[[Any, bytes | None, str], bool] | None = None
        self.now = 0.0  # seconds; each sweep advances it
        self._store = store
        self._authenticate = authenticate
        self._connections: set[Connection] = set()
        self._idle_workers: list[greenlet] = []
        self._streams: dict[Call, gevent.Greenlet[..., None]] = {}
        self._is_stopping = False
        self._unknown_calls = 0  # calls of unknown methods
        # The fast path only authenticates a caller, so it must not serve a call that requires more.
        self._callback_handlers: dict[str, Callable[[bytes, _CallbackCall], bool]] = {
            name: getattr(fast_path, name)
            for name in ("range", "put", "delete_range", "txn")
            if fast_path is not None and CALL_REQUIREMENTS.get(name) is Requirement.AUTHENTICATED
        }
        self._handlers = {
            path.encode(): _handler_for(call, getattr(service, call.name))
            for path, call in {**METHODS, **AUTH_METHODS}.items()
            if hasattr(service, call.name)  # a method that the service lacks is UNIMPLEMENTED
        }

    def serve_connection(self, client: ClientSocket, received: bytes) -> None:
        """Serve a connection until it closes. ``received`` starts with the HTTP/2 preface."""
        connection = Connection(self, client)
        self._connections.add(connection)
        if self._is_stopping:
            connection.send_goaway()
        try:
            connection.serve(received)
        finally:
            self._connections.discard(connection)
            self.resources.active_connections.discard(connection)

    def stop(self) -> None:
        """Stop accepting calls, and end all streaming calls. This is idempotent."""
        self._is_stopping = True
        for connection in list(self._connections):
            for call in list(connection.calls.values()):
                if isinstance(call.requests, RequestQueue):
                    connection.finish(call, Code.UNAVAILABLE, "etcdserver: server stopped")
            connection.send_goaway()

    def status_counts(self) -> Iterator[tuple[str, Code, int]]:
        """Yield the number of ended calls by path and status.

        Unknown methods have an empty path.
        """
        for path, handler in self._handlers.items():
            for code, count in zip(Code, handler.status_counts, strict=True):
                yield path.decode(), code, count
        yield "", Code.UNIMPLEMENTED, self._unknown_calls

    def open_calls(self) -> Iterator[tuple[str, bool, int]]:
        """Yield each method's path, whether it streams, and the number of its open calls."""
        counts = Counter(
            call.handler.name for each in self._connections for call in each.calls.values()
        )
        for path, handler in self._handlers.items():
            yield path.decode(), handler.is_streaming, counts[handler.name]

    def start_call(
        self, connection: Connection, stream_id: int, head: RequestHead, timeout: float | None
    ) -> None:
        """Create a call for a new stream, or respond with an error. This runs on the event loop."""
        handler = self._handlers.get(head.path)
        if handler is None:
            if not head.is_grpc:
                self._start_http(connection, stream_id, head)
                return
            self._unknown_calls += 1
            connection.http.respond_early(
                frames.status(stream_id, Code.UNIMPLEMENTED, _unknown_method(head.path))
            )
            return
        timeout = NEVER if timeout is None else timeout
        if error := head.error or self._exceeded_limit(connection, head, handler, timeout):
            code = Code.INVALID_ARGUMENT if head.error else Code.RESOURCE_EXHAUSTED
            handler.status_counts[code] += 1
            connection.write(frames.refusal(stream_id, code, error))
            return
        # The clock lags by up to one sweep, so leave a margin: the client times out first.
        deadline = self.now + timeout + 2 * SWEEP_SECONDS
        call = Call(handler, head, deadline, connection.received_at, timeout)
        if not head.is_ordinary:
            call.assembler = RequestBody(head.content_length, head.encoding)
        connection.add_call(call, stream_id)
        if handler.is_streaming:
            call.requests = RequestQueue(handler.parse, partial(connection.request_taken, call))
            self._count_stream(connection, call)
            self._streams[call] = gevent.spawn(self._run_streaming, connection, call, call.requests)
        else:
            call.message_deadline = self.now + _REQUEST_ARRIVAL_SECONDS

    def _start_http(self, connection: Connection, stream_id: int, head: RequestHead) -> None:
        """Start a request that is not gRPC. It takes two of the node's connections."""
        watches = self._watch_limit
        is_full = watches is not None and not self._open_streams[PLAIN_HTTP].admits(
            (watches.limit + 1) // 2, connection.client.name
        )
        if is_full or not head.http1:
            connection.http.respond_early(frames.http_error(stream_id, 503 if is_full else 431))
            return
        call = Call(_HTTP_HANDLER, head)
        call.assembler = PlainBody(head.content_length)
        call.requests = body = BodyQueue(lambda: connection.request_taken(call))
        connection.add_call(call, stream_id)
        self._count_stream(connection, call)
        self._streams[call] = gevent.spawn(serve_http, connection, call, head, body)

    def _exceeded_limit(
        self, connection: Connection, head: RequestHead, handler: Handler, timeout: float
    ) -> str:
        """Return the error for a call that exceeds a limit of the node, or ""."""
        watches, name, client = self._watch_limit, handler.name, connection.client
        if (
            self.admission.is_active
            and name in ALWAYS_ORDINARY_CALLS
            and self.admission.try_refuse(
                client.name, _flow(connection, name, timeout), _ORDINARY, monotonic()
            )
        ):
            connection.has_refused_calls = True
            return TOO_MANY
        if self.admits_call is not None and not self.admits_call(client, head.token, name):
            return (
                f"etcdserver: too many connections from {client.name}: close some, "
                "or use another node"
            )
        if watches is None or not handler.is_streaming:
            return ""
        if self._open_streams[name].admits(watches.limit, client.name):
            return ""
        return (
            f"etcdserver: too many {name} streams: this node allows {watches.limit}; "
            "close some, share one stream, or use another node"
        )

    def _count_stream(self, connection: Connection, call: Call) -> None:
        if self._watch_limit is not None:
            client = self._stream_clients[call] = connection.client.name
            self._open_streams[call.handler.name].add(client)
            self._watch_limit.http2_requests = self._open_streams[PLAIN_HTTP].used

    def _release_stream(self, call: Call) -> None:
        if self._watch_limit is not None:
            self._open_streams[call.handler.name].remove(self._stream_clients.pop(call))
            self._watch_limit.http2_requests = self._open_streams[PLAIN_HTTP].used

    def stream_use(self) -> LimitUse:
        """Return the use of the fullest streaming method other than Watch, such as keep-alives."""
        others = [
            each for name, each in self._open_streams.items() if name not in {_WATCH, PLAIN_HTTP}
        ]
        fullest = max(others, key=lambda each: each.used, default=ClientCounts())
        return fullest.use("grpc_streams", self._watch_limit.limit if self._watch_limit else 0)

    def dispatch(self, connection: Connection, call: Call, message: bytes) -> None:
        """Execute a complete unary request, now or when admission control lets it.

        Call this on the event loop. It returns as soon as the handler finishes or blocks; a blocked
        handler continues in the background.
        """
        now = monotonic()
        # A large request may have used up its time in the queues for memory.
        is_late = call.is_dispatched and now - call.started_at > max_wait(call.timeout_seconds)
        # Queueing a call is quicker than starting it. Otherwise a backlog could stay unread, along
        # with its cancellations and the client's renewals, and nothing would be refused.
        if not (is_late or connection.is_behind) and self.admission.try_start(call, now):
            self._start(connection, call, message)
            return
        call.message = message
        if not self._enqueue(connection, call, now, partial(self._on_decided, connection, call)):
            connection.finish(call, Code.RESOURCE_EXHAUSTED, TOO_MANY)

    def _enqueue(
        self, connection: Connection, call: Call, now: float, on_decided: Callable[[bool], None]
    ) -> bool:
        """Let a call wait for admission, or return False if it is refused at once."""
        client, timeout = connection.client.name, call.timeout_seconds
        flow = _flow(connection, call.handler.name, timeout)
        priority = priority_of_call(call.handler.name, call.message or b"")
        if self.admission.try_refuse(client, flow, priority, now):
            connection.has_refused_calls = True
            return False
        ticket = Ticket(call, client, flow, call.started_at, timeout, on_decided)
        self.admission.enqueue(ticket, priority)
        return True

    def _on_decided(self, connection: Connection, call: Call, is_admitted: bool) -> None:  # noqa: FBT001 - a callback
        message, call.message = call.message, None
        if is_admitted and message is not None and not call.is_closed:
            self._start(connection, call, message)
        else:
            self.admission.release(call)
            connection.finish(call, Code.RESOURCE_EXHAUSTED, TOO_MANY)

    def _start(self, connection: Connection, call: Call, message: bytes) -> None:
        connection.running_calls += 1
        call.uncounted = message
        submit = self._callback_handlers.get(call.handler.name)
        if submit is not None and not (
            call.head.requires_leader and self._store.state.leader_id is None
        ):
            # The memory of a request stays in use until its outcome, even if the client cancels.
            call.is_running = bool(call.held_bytes or call.reserved_bytes)
            callback_call = _CallbackCall(self, connection, call)
            try:
                if submit(message, callback_call):
                    return
            except Exception as error:  # noqa: BLE001 - the connection's other calls continue
                callback_call.fail(_report_bug(call.handler, message, error))
                return
        self.run_in_worker(connection, call, message)

    def end_running(self, connection: Connection, call: Call) -> None:
        """Free a started unary call's slots in its connection and in admission control, once."""
        connection.running_calls -= 1
        self.admission.release(call)

    def run_in_worker(self, connection: Connection, call: Call, message: bytes) -> None:
        """Run the call in a worker greenlet, where it may block."""
        call.message, call.is_running = message, True
        trace = Trace.of_callback(call.started_at, call.upload_seconds)
        worker = (
            self._idle_workers.pop()
            if self._idle_workers
            else _RawGreenlet(self._worker_loop, get_hub())
        )
        worker.switch(connection, call, trace)

    def _worker_loop(self, connection: Connection, call: Call, trace: Trace) -> None:
        """Run calls in a loop, because creating a greenlet costs more than most calls do."""
        hub: Any = get_hub()
        while True:
            call.connection_id = id(connection)
            current_requester.set(call)
            current_trace.set(trace)
            try:
                self._run_unary(connection, call)
            finally:
                self.accounting.finish(connection.client.host, call, trace)
                current_requester.set(None)
                self.end_running(connection, call)
                if call.held_bytes or call.reserved_bytes:
                    connection.release_request(call)
                if call.response_bytes:
                    connection.responses.release(call)
            if len(self._idle_workers) >= _MAX_IDLE_WORKERS:
                return
            call.message = call.resume = None  # a greenlet's arguments keep its first call alive
            del connection, call  # an idle worker must not keep them alive
            self._idle_workers.append(getcurrent())
            connection, call, trace = hub.switch()

    def report_undispatched(self, connection: Connection, call: Call) -> None:
        """Report a call that may have ended before its handler started, if it did and was slow."""
        if call.assembler is None and not (call.held_bytes or call.reserved_bytes):
            return
        trace = Trace(call.started_at)
        seconds = monotonic() - call.started_at
        is_uploading = call.assembler is not None and call.message_deadline != NEVER
        trace.sending = call.upload_seconds + (seconds if is_uploading else 0.0)
        trace.waited = seconds - trace.sending
        # The current caller, if any, is that of another call.
        Context().run(self.accounting.time, connection.client.host, call, trace, call.status)

    def _identify(self, connection: Connection, call: Call) -> None:
        """Make the call's client that of the current greenlet. Raises EtcdError."""
        client_address.set(connection.client.host)
        current_message.set(call.head.history_message)
        try:
            self._authenticate(call.head.token, connection.client, call.handler.name)
        except EtcdError:
            call.uncounted = b""  # It counts for its client only, and is never parsed.
            self.accounting.count(connection.client.host, call)
            raise

    def _run_unary(self, connection: Connection, call: Call) -> None:
        try:
            if call.resume is None:  # After a write, no error may claim that it had no effect.
                self._identify(connection, call)
                if call.head.requires_leader:
                    check_leader(self._store)
            response = self._execute(connection, call)
            if response is not None:
                call.message = None
                connection.release_request(call)
                if connection.send(call, response):
                    connection.finish(call)
        except EtcdError as error:
            connection.finish(call, error.code, error.text)
        except (Exception, gevent.Timeout) as error:  # noqa: BLE001 - a failed call must not affect others
            failure = _report_bug(call.handler, call.message, error)
            connection.finish(call, failure.code, failure.text)

    def _execute(self, connection: Connection, call: Call) -> bytes | ChunkedMessage | None:
        """Run a unary call and reserve memory for its response.

        Return None if the call is closed.
        """
        handler, memory = call.handler, connection.responses
        while True:
            response: bytes | ChunkedMessage = _encode(
                (call.resume or handler.execute)(parse_request(handler.parse, call.message or b""))
            )
            size = response.length if isinstance(response, ChunkedMessage) else len(response)
            self.accounting.count(connection.client.host, call, size)
            if isinstance(response, ChunkedMessage):
                size = min(size, CHUNK_BYTES)  # Its producer has a budget for the rest.
            elif connection.try_respond(call, response):
                return None
            if memory.try_reserve(call, size):
                return response
            can_rerun = is_read_only(handler.parse(call.message or b""))
            if not can_rerun and memory.try_overdraw(call, size):
                return response
            if isinstance(response, ChunkedMessage):
                response.close()
            if not can_rerun:
                raise server_error(Code.UNAVAILABLE, "request timed out")
            del response
            if call.resume is not None:
                call.resume = None  # It holds the response too.
                self._identify(connection, call)
            if not memory.reserve(call, size):
                return None
            self.resources.sending_time.wait()

    def _run_streaming(self, connection: Connection, call: Call, requests: RequestQueue) -> None:
        if call.handler.name == KEEP_ALIVE:  # Renewals are scheduled by their connection.
            call.connection_id = id(connection)
            current_requester.set(call)
        stream_reporter.set(partial(self.accounting.time, connection.client.host, call))
        try:
            if call.handler.name in _ADMITTED_STREAMS:
                self._await_admission(connection, call)
            self._identify(connection, call)
            call.uncounted = b""
            self.accounting.count(connection.client.host, call)
            end_stream = current_caller.get().open_stream(connection.client.host)
            try:
                with require_leader(self._store) if call.head.requires_leader else nullcontext():
                    call.handler.execute(requests, _StreamSender(connection, call))
            finally:
                end_stream()
            connection.finish(call)
        except EtcdError as error:
            connection.finish(call, error.code, error.text)
        except (Exception, gevent.Timeout) as error:  # noqa: BLE001 - a failed call must not affect others
            failure = _report_bug(call.handler, call.message, error)
            connection.finish(call, failure.code, failure.text)
        finally:
            self.admission.release(call)

    def _await_admission(self, connection: Connection, call: Call) -> None:
        """Block until a streaming call may run. Raises EtcdError."""
        long_wait_listener.set(partial(self.admission.release, call))
        if not self.admission.try_start(call, now := monotonic()):
            decision: Waiter[bool] = Waiter()
            if not (self._enqueue(connection, call, now, decision.switch) and decision.get()):
                raise EtcdError(Code.RESOURCE_EXHAUSTED, TOO_MANY)

    def kill_stream(self, call: Call) -> bool:
        """End the greenlet of a streaming call. Return False if that was done before."""
        stream = self._streams.pop(call, None)
        if stream is None or call.requests is None:
            return False
        call.requests.close()
        self._release_stream(call)
        if stream is not getcurrent():
            stream.kill(block=False)
        return True

    def run_sweeper(self) -> None:
        """Call ``sweep`` periodically, forever."""
        while True:
            gevent.sleep(aligned_timers.until(SWEEP_SECONDS))
            self.sweep(SWEEP_SECONDS)

    def sweep(self, seconds: float) -> None:
        """Advance the clock by ``seconds``, and end calls that have expired or stalled."""
        self.now += seconds
        self.resources.write_throttle.sweep(self.now)
        for connection in list(self.resources.active_connections):
            for call in list(connection.calls.values()):
                if min(call.deadline, call.message_deadline) <= self.now:
                    connection.finish(call, *_deadline_status(call))
            connection.end_stalled_calls(seconds)
            if connection.is_at_rest:
                self.resources.active_connections.discard(connection)


class _StreamSender:
    """The ``send`` argument of a streaming handler: see ``services.watch_sender.Send``."""

    __slots__ = ("_call", "_connection", "try_send")

    def __init__(self, connection: Connection, call: Call) -> None:
        self._connection = connection
        self._call = call
        self.try_send = partial(connection.try_send, call)

    def __call__(self, response: Message | bytes | ChunkedMessage) -> None:
        if not self._connection.send(self._call, _encode(response)):
            raise GreenletExit


class _CallbackCall:
    """A call that is served without a greenlet: a ``services.fast_path.UnaryCall``."""

    __slots__ = ("_call", "_connection", "_server", "cert_user", "history_message", "host", "token")

    def __init__(self, server: GrpcServer, connection: Connection, call: Call) -> None:
        self._server = server
        self._connection = connection
        self._call = call
        self.token, self.history_message = call.head.token, call.head.history_message
        self.cert_user, self.host = connection.client.user, connection.client.host

    @property
    def connection_id(self) -> int:
        """A number that is the same for all calls of one connection."""
        return id(self._connection)

    def has_cancelled(self, *, others_wait: bool) -> bool:
        """Return whether the call was cancelled, has timed out or has lost its connection."""
        return self._call.has_cancelled(others_wait=others_wait)

    def can_respond(self, size: int) -> bool:
        """Return whether a response of this size would be sent at once."""
        return self._connection.can_respond(self._call, size)

    def respond(self, response: bytes) -> None:
        """Send the response, from a new greenlet if it has to wait for flow control."""
        call, connection, accounting = self._call, self._connection, self._server.accounting
        if call.is_running:
            call.is_running = False
            connection.release_request(call)
        if connection.try_respond(call, response):
            accounting.finish(self.host, call, None, len(response))
        else:
            accounting.count(self.host, call, len(response))
            trace = Trace.of_callback(call.started_at, call.upload_seconds)
            spawn_with_context(self._send, response, trace)
        self._server.end_running(connection, call)

    def _send(self, response: bytes, trace: Trace) -> None:
        connection, call = self._connection, self._call
        current_trace.set(trace)
        connection.responses.try_reserve(call, len(response))  # small responses always succeed
        if connection.send(call, response):
            connection.finish(call)
        connection.responses.release(call)
        self._server.accounting.finish(self.host, call, trace)

    def fail(self, error: EtcdError) -> None:
        """End the call with an error."""
        self._server.end_running(self._connection, self._call)
        self._connection.finish(self._call, error.code, error.text)
        if self._call.is_running:
            self._connection.release_request(self._call)
        self._server.accounting.finish(self.host, self._call)

    def run_on_greenlet(self, request: bytes, resume: Callable[[Any], Any] | None = None) -> None:
        """Continue the call in a worker greenlet, with ``resume`` or else its ordinary handler."""
        self._call.resume = resume
        self._server.run_in_worker(self._connection, self._call, request)


def _report_bug(handler: Handler, message: bytes | None, error: BaseException) -> EtcdError:
    """Return INTERNAL for a read. A write gets the error after which clients do not repeat it."""
    report("a gRPC call", error)
    is_read = handler.name in READ_METHODS
    if message and not is_read:
        with suppress(Exception):  # The parser may be what has failed.
            is_read = is_read_only(handler.parse(message))
    if is_read:
        return server_error(Code.INTERNAL, CLIENT_MESSAGE)
    return server_error(Code.UNAVAILABLE, "request timed out")


def _flow(connection: Connection, method: str, timeout_seconds: float) -> Hashable:
    """Return a call's flow. Calls whose timeouts differ by a factor of 2 never share one."""
    magnitude = None if timeout_seconds == NEVER else math.frexp(timeout_seconds)[1]
    return connection, method, magnitude


def _handler_for(method: Method, execute: Callable[..., Any]) -> Handler:
    """Return a method's handler. One that waits runs as a stream of one request and response."""

    def execute_once(requests: RequestQueue, send: Callable[[Message], None]) -> None:
        request = next(requests, None)
        if request is None:
            raise EtcdError(Code.INTERNAL, "a call without a request")
        send(execute(request))

    waits = method.name in WAITING_METHODS
    run = execute_once if waits else execute
    return Handler(method.parse, run, method.is_streaming or waits, method.name, [0] * len(Code))


def _encode(response: Message | bytes | ChunkedMessage) -> bytes | ChunkedMessage:
    return response if isinstance(response, (bytes, ChunkedMessage)) else serialize(response)


def _deadline_status(call: Call) -> tuple[Code, str]:
    """Return etcd's status for an expired call. Clients retry even writes on DEADLINE_EXCEEDED."""
    if call.requests is not None and call.deadline < call.message_deadline:
        return Code.DEADLINE_EXCEEDED, "context deadline exceeded"
    error = server_error(Code.UNAVAILABLE, "request timed out")
    return error.code, error.text


def _unknown_method(path: bytes) -> str:
    """Return grpc-go's message for an unknown method, plus a hint that etcdctl will display."""
    service, _, method = path.decode("latin-1").strip("/").rpartition("/")
    return f"unknown method {method} for service {service}; see `anchor.pyz help etcd`"
