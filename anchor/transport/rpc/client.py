"""The gRPC client: connection management and outgoing calls."""

from __future__ import annotations

from typing import TYPE_CHECKING

import gevent

from anchor.settings import split_address
from anchor.transport.rpc.call import Call, meaning_of_reset
from anchor.transport.rpc.connecting import connect
from anchor.transport.rpc.framing import outcome, request
from anchor.transport.rpc.http2 import CANCEL, NO_ERROR
from anchor.transport.rpc.status import CallFailed, Status, closed
from anchor.transport.rpc.wire import Wire, why

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.transport.mtls import Encryption
    from anchor.transport.rpc.framing import Headers
    from anchor.transport.rpc.http2 import Http2


class Connection:
    """Provides a connection to one address, dialing on demand and again after a failure.

    After a GOAWAY, calls in progress continue and new calls get a new connection. With ``tls``, the
    peer must be a node, and the one with ``expected_id`` if that is set. ``last_seen_host`` returns
    an alternative host to dial, or "". Raises ValueError for an invalid address.
    """

    def __init__(
        self,
        address: str,
        max_message_bytes: int,
        encryption: Encryption | None = None,
        expected: str = "",
        met_at: Callable[[], str] = str,
    ) -> None:
        self.address = address
        self._encryption = encryption
        self._expected = expected
        self._met_at = met_at
        self.max_message_bytes = max_message_bytes
        self._where = split_address(address)
        self._wire: Wire | None = None  # the newest
        self._wires: set[Wire] = set()  # all that are open
        self._waiting: list[Callable[[Wire | None, CallFailed], None]] = []
        self._closed = False

    def get(self, begin: Callable[[Wire | None, CallFailed], None]) -> None:
        """Call ``callback`` with a connection, or with None and the error.

        The callback runs immediately if a connection is open. Raises CallFailed once closed.
        """
        if self._closed:
            raise closed()
        if self._wire is not None and self._wire.takes_calls:
            begin(self._wire, closed())
            return
        self._waiting.append(begin)
        if len(self._waiting) == 1:
            gevent.spawn(self._connect)

    def last_sign_of_life(self, now: float) -> float:
        """Return when any of the connections last showed activity."""
        return max((wire.last_sign_of_life(now) for wire in self._wires), default=0.0)

    @property
    def is_idle(self) -> bool:
        """Whether no call is in progress."""
        return not self._waiting and not any(wire.http.streams for wire in self._wires)

    def close(self) -> None:
        """Close all connections and fail their calls."""
        self._closed = True
        for wire in self._wires:
            wire.close(closed())

    def _connect(self) -> None:
        wire, failure = None, closed()
        try:
            wire = self._open()
            self._wires.add(wire)
        except CallFailed as error:
            failure = error
        except OSError as error:
            failure = CallFailed(Status.UNAVAILABLE, why(error))
        self._wire = wire
        waiting, self._waiting = self._waiting, []
        if wire is not None and self._closed:
            wire.close(closed())
        for begin in waiting:
            begin(wire, failure)
        if wire is not None:
            try:
                wire.read()
            finally:
                self._wires.discard(wire)

    def _open(self) -> Wire:
        """Dial the address. Raises OSError or CallFailed."""
        sock = connect(self._where, self._met_at())
        encryption = self._encryption
        if encryption is None or encryption.is_plain(self._where):
            return Wire(sock, self.address)
        try:
            met = encryption.meet(sock, self._where, self._expected)
        except BaseException:
            sock.close()
            raise
        if met is None:
            sock.close()
            return Wire(connect(self._where, self._met_at()), self.address)
        wire = Wire(sock, self.address, met=met)
        if met.refusal:
            wire.read()  # the connection is already closing; this releases its socket
            raise CallFailed(Status.UNAVAILABLE, met.refusal)
        return wire


class ClientCall(Call):
    """An outgoing call, with any number of messages in each direction.

    ``on_message`` and then ``on_end`` (with None on success) run in the connection's reader
    greenlet. They must not block, because that would delay all calls on the connection.
    """

    def __init__(
        self,
        connection: Connection,
        path: str,
        on_message: Callable[[bytes], None],
        on_end: Callable[[CallFailed | None], None],
        timeout_seconds: float | None = None,
    ) -> None:
        super().__init__(connection.max_message_bytes)
        self._on_message = on_message
        self._on_end = on_end
        self._headers = request(path, connection.address, timeout_seconds)
        self._trailers: Headers = []
        self._timer: gevent.Greenlet[..., None] | None = None
        self.receive(self._hear)
        connection.get(self._connected)
        if timeout_seconds is not None and not self.over:
            late = CallFailed(Status.DEADLINE_EXCEEDED)
            self._timer = gevent.spawn_later(timeout_seconds, self._cut, late)

    def close_sending(self) -> None:
        """Half-close the stream: no more messages will be sent."""
        self._end_after([])

    def cancel(self) -> None:
        """Cancel the call, which calls ``on_end``. This is idempotent."""
        if not self.over:
            self._cut(CallFailed(Status.CANCELLED, "cancelled locally"))

    def _connected(self, wire: Wire | None, failure: CallFailed) -> None:
        if self.over:
            return
        if wire is None:
            self._end(failure)
            return
        try:
            wire.http.begin(self, self._headers)
        except ValueError as error:
            self._end(CallFailed(Status.UNAVAILABLE, str(error)))
            return
        self._wire = wire
        self._push()
        self.go_on()

    def _cut(self, failure: CallFailed) -> None:
        if not self.over:
            self._reset(CANCEL)
            self._end(failure)

    def _say_last(self, connection: Http2, _headers: Headers) -> None:
        connection.end(self)

    def _hear(self, message: bytes | None) -> None:
        if message is None:
            self._finish()
        elif not self.over:  # the handler of an earlier message may have cancelled the call
            self.receive(self._hear)
            self._on_message(message)

    def heard_headers(self, headers: Headers) -> None:
        """Keep the last header block, which has the status."""
        self._trailers = headers

    def _finish(self) -> None:
        if not self.over:
            if not self._said_all:
                self._reset(NO_ERROR)
            self._end(outcome(self._trailers))

    def was_reset(self, code: int) -> None:
        """Fail the call, unless it has already ended."""
        if not self.over:
            self._end(meaning_of_reset(code))

    def lost(self, failure: CallFailed) -> None:
        if not self.over:
            self._end(failure)

    def _refuse(self, failure: CallFailed) -> None:
        self._cut(failure)

    def _end(self, failure: CallFailed | None) -> None:
        self._let_go()
        if self._timer is not None:
            self._timer.kill(block=False)
        self._on_end(failure)


def ask(
    connection: Connection,
    path: str,
    message: bytes,
    timeout_seconds: float,
    done: Callable[[bytes | CallFailed], None],
) -> None:
    """Start a unary call. ``callback`` gets the response or the error.

    Raises CallFailed if the connector is closed.
    """
    answers: list[bytes] = []

    def end(failure: CallFailed | None) -> None:
        none = CallFailed(Status.UNKNOWN, "the call ended without a response")
        done(failure or (answers[0] if answers else none))

    call = ClientCall(connection, path, answers.append, end, timeout_seconds)
    call.send(message)
    call.close_sending()
