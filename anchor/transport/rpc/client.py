"""Connections and calls of ours."""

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
    """The way to one address: connected when there is a call to make, and again after a break.

    Where the other side says that it will go, calls under way go on, and new ones connect anew.
    With ``encryption`` it has to be a node, and the ``expected`` one if there is an id. ``met_at``
    gives another host where it is at the moment, if it knows one.
    Raises ValueError for what cannot be an address.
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
        """Have ``begin`` called with a connection, or None and why there is none.

        At once, if there is one. Raises CallFailed once closed.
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
        """When the other side was last seen to live: see :class:`Wire`."""
        return max((wire.last_sign_of_life(now) for wire in self._wires), default=0.0)

    @property
    def is_idle(self) -> bool:
        """Whether no call is under way."""
        return not self._waiting and not any(wire.http.streams for wire in self._wires)

    def close(self) -> None:
        """End it, and every call on it."""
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
        """Dial; raises OSError or CallFailed."""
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
            wire.read()  # which ends it
            raise CallFailed(Status.UNAVAILABLE, met.refusal)
        return wire


class ClientCall(Call):
    """A call of ours: messages there, messages back, and one end.

    ``on_message`` and ``on_end`` (None for a good end) are called in order, and must not wait long:
    all that comes over the same connection waits behind them.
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
        """Say that no more messages will come."""
        self._end_after([])

    def cancel(self) -> None:
        """End it now; ``on_end`` follows. Idempotent."""
        if not self.over:
            self._cut(CallFailed(Status.CANCELLED, "cancelled by ourselves"))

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
        elif not self.over:  # or it was cancelled while an earlier one was handled
            self.receive(self._hear)
            self._on_message(message)

    def heard_headers(self, headers: Headers) -> None:
        """Keep the last ones: they say how it ended."""
        self._trailers = headers

    def _finish(self) -> None:
        if not self.over:
            if not self._said_all:
                self._reset(NO_ERROR)
            self._end(outcome(self._trailers))

    def was_reset(self, code: int) -> None:
        """End badly, unless it had ended."""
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
    """Make a call of one message and one answer; ``done`` gets that.

    Raises CallFailed if the connection is closed already.
    """
    answers: list[bytes] = []

    def end(failure: CallFailed | None) -> None:
        none = CallFailed(Status.UNKNOWN, "it ended without an answer")
        done(failure or (answers[0] if answers else none))

    call = ClientCall(connection, path, answers.append, end, timeout_seconds)
    call.send(message)
    call.close_sending()
