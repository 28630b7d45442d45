"""The gRPC client: connection management and outgoing calls."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

import gevent

from anchor.http2.frames import CANCEL, DATA, END_STREAM, NO_ERROR, frame
from anchor.http2.grpc_framing import (
    CallFailed,
    Status,
    channel_closed,
    parse_trailers,
    request_headers,
)
from anchor.settings import split_address
from anchor.transport.rpc.call import Call, reset_error
from anchor.transport.rpc.connection import RpcConnection, describe_error
from anchor.transport.rpc.dialing import Endpoint, connect

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.http2.headers import Headers
    from anchor.transport.mtls import PeerTls
    from anchor.transport.rpc.call import CallConnection


class Connector:
    """Provides a connection to one address, dialing on demand and again after a failure.

    After a GOAWAY, calls in progress continue and new calls get a new connection. With ``tls``, the
    peer must be a node, and the one with ``expected_id`` if that is set. ``last_seen_host`` returns
    an alternative host to dial, or "". Raises ValueError for an invalid address.
    """

    def __init__(
        self,
        address: str,
        max_message_bytes: int,
        tls: PeerTls | None = None,
        expected_id: str = "",
        last_seen_host: Callable[[], str] = str,
    ) -> None:
        self.address = address
        self.endpoint: Endpoint | None = None  # of the newest connection
        self.nodes: frozenset[str] | None = (
            None  # those in its peer's certificate; None without TLS
        )
        self._tls = tls
        self._expected_id = expected_id
        self._last_seen_host = last_seen_host
        self.max_message_bytes = max_message_bytes
        self._host_and_port = split_address(address)
        self._connection: RpcConnection | None = None  # the newest
        self._connections: set[RpcConnection] = set()  # all that are open
        self._waiting: list[Callable[[RpcConnection | None, CallFailed], None]] = []
        self._closed = False

    def get(self, callback: Callable[[RpcConnection | None, CallFailed], None]) -> None:
        """Call ``callback`` with a connection, or with None and the error.

        The callback runs immediately if a connection is open. Raises CallFailed once closed.
        """
        if self._closed:
            raise channel_closed()
        if self.is_connected:
            callback(self._connection, channel_closed())
            return
        self._waiting.append(callback)
        if len(self._waiting) == 1:
            gevent.spawn(self._connect)

    def dial(self) -> None:
        """Connect in the background, unless a connection is open. Raises CallFailed once closed."""
        self.get(lambda _connection, _failure: None)

    @property
    def is_connected(self) -> bool:
        """Whether a new call needs no new connection."""
        return self._connection is not None and self._connection.accepts_calls

    def last_activity(self, now: float) -> float:
        """Return when any of the connections last showed activity."""
        return max((each.last_activity(now) for each in self._connections), default=0.0)

    def delivery(self) -> tuple[int, int]:
        """Return the acknowledged and the unacknowledged bytes of the newest connection."""
        return (0, 0) if self._connection is None else self._connection.delivery()

    @property
    def is_idle(self) -> bool:
        """Whether no call is in progress."""
        return not self._waiting and not any(each.http.streams for each in self._connections)

    def close(self) -> None:
        """Close all connections and fail their calls."""
        self._closed = True
        self.disconnect()

    def disconnect(self) -> None:
        """Like ``close``, but the next call dials again."""
        for connection in self._connections:
            connection.close(channel_closed())

    def _connect(self) -> None:
        connection, failure = None, channel_closed()
        try:
            connection = self._open()
            self._connections.add(connection)
        except CallFailed as error:
            failure = error
        except OSError as error:
            failure = CallFailed(Status.UNAVAILABLE, describe_error(error))
        self._connection = connection
        waiting, self._waiting = self._waiting, []
        if connection is not None and self._closed:
            connection.close(channel_closed())
        for callback in waiting:
            callback(connection, failure)
        if connection is not None:
            try:
                connection.read()
            finally:
                self._connections.discard(connection)

    def _open(self) -> RpcConnection:
        """Dial the address. Raises OSError or CallFailed."""
        sock = connect(self._host_and_port, self._last_seen_host())
        with suppress(OSError):  # it was reset already, which its first use reports
            self.endpoint = sock.family, sock.getpeername()
        tls = self._tls
        if tls is None:
            return RpcConnection(sock, self.address)
        try:
            handshake = tls.connect(sock, self._host_and_port, self._expected_id)
        except BaseException:
            sock.close()
            raise
        self.nodes = None if handshake is None else handshake.nodes
        if handshake is None:
            sock.close()
            return RpcConnection(connect(self._host_and_port, self._last_seen_host()), self.address)
        connection = RpcConnection(sock, self.address, handshake=handshake)
        if handshake.rejection:
            connection.read()  # the connection is already closing; this releases its socket
            raise CallFailed(Status.UNAVAILABLE, handshake.rejection)
        return connection


class ClientCall(Call):
    """An outgoing call, with any number of messages in each direction.

    ``on_message`` and then ``on_end`` (with None on success) run on the event loop, and must not
    block.
    """

    def __init__(
        self,
        connector: Connector,
        path: str,
        on_message: Callable[[bytes], None],
        on_end: Callable[[CallFailed | None], None],
        timeout_seconds: float | None = None,
    ) -> None:
        super().__init__(connector.max_message_bytes)
        self._on_message = on_message
        self._on_end = on_end
        self._headers = request_headers(path, connector.address, timeout_seconds)
        self._trailers: Headers = []
        self._timer: gevent.Greenlet[..., None] | None = None
        self.receive(self._on_received)
        connector.get(self._on_connected)
        if timeout_seconds is not None and not self.is_closed:
            timeout_error = CallFailed(Status.DEADLINE_EXCEEDED)
            self._timer = gevent.spawn_later(timeout_seconds, self._abort, timeout_error)

    def close_sending(self) -> None:
        """Half-close the stream: no more messages will be sent."""
        self._end_after([])

    def cancel(self) -> None:
        """Cancel the call, which calls ``on_end``. This is idempotent."""
        if not self.is_closed:
            self._abort(CallFailed(Status.CANCELLED, "cancelled locally"))

    def _on_connected(self, connection: RpcConnection | None, failure: CallFailed) -> None:
        if self.is_closed:
            return
        if connection is None:
            self._end(failure)
            return
        try:
            connection.http.open_stream(self, self._headers)
        except ValueError as error:
            self._end(CallFailed(Status.UNAVAILABLE, str(error)))
            return
        self._connection = connection
        self._send_buffered()
        self.resume_sending()

    def _abort(self, failure: CallFailed) -> None:
        if not self.is_closed:
            self._reset(CANCEL)
            self._end(failure)

    def _send_end(self, connection: CallConnection, _headers: Headers) -> None:
        connection.write(frame(DATA, END_STREAM, self.stream_id))

    def _on_received(self, message: bytes | None) -> None:
        if message is None:
            self._finish()
        elif not self.is_closed:  # the handler of an earlier message may have cancelled the call
            self._on_message(message)

    def on_headers(self, headers: Headers) -> None:
        """Keep the last header block, which has the status."""
        self._trailers = headers

    def _finish(self) -> None:
        if not self.is_closed:
            if not self._local_ended:
                self._reset(NO_ERROR)
            self._end(parse_trailers(self._trailers))

    def on_reset(self, code: int) -> None:
        """Fail the call, unless it has already ended."""
        if not self.is_closed:
            self._end(reset_error(code))

    def on_connection_lost(self, failure: CallFailed) -> None:
        if not self.is_closed:
            self._end(failure)

    def _reject(self, failure: CallFailed) -> None:
        self._abort(failure)

    def _end(self, failure: CallFailed | None) -> None:
        self._detach()
        if self._timer is not None:
            self._timer.kill(block=False)
        self._on_end(failure)
