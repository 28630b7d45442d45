"""Client side of the peer RPCs: method paths, channels and streams.

Messages are bytes at this level. An item in an outbox is encoded only when it is sent.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Generic, TypeVar

import gevent
from gevent.event import AsyncResult, Event

from anchor.transport.errors import CallRefused, CallTimeout, TransportError, Unreachable
from anchor.transport.rpc import CallFailed, ClientCall, Connection, Sending, Status
from anchor.transport.rpc.client import ask
from anchor.transport.rpc.status import closed

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.transport.mtls import Encryption
    from anchor.transport.outbox import Outbox

T = TypeVar("T")

PEER = "anchor.v1.Peer"
FORWARD = "anchor.v1.Forward"

APPEND_ENTRIES = f"/{PEER}/AppendEntries"
HEARTBEAT = f"/{PEER}/Heartbeat"
REQUEST_VOTE = f"/{PEER}/RequestVote"
TIMEOUT_NOW = f"/{PEER}/TimeoutNow"
JOIN = f"/{PEER}/Join"
REMOVE = f"/{PEER}/Remove"
ORDER = f"/{PEER}/Order"
IDENTIFY = f"/{PEER}/Identify"
COMPARE_DIGEST = f"/{PEER}/CompareDigest"
INSTALL_SNAPSHOT = f"/{PEER}/InstallSnapshot"
FORWARD_STREAM = f"/{FORWARD}/Forward"


class Stream(Generic[T]):
    """An outgoing bidirectional stream that sends the items of an outbox.

    ``on_message`` runs on the hub and must not block. An exception from it ends the stream.
    """

    def __init__(
        self,
        connection: Connection,
        path: str,
        outbox: Outbox[T],
        encode: Callable[[T], bytes],
        on_message: Callable[[bytes], None],
    ) -> None:
        self._outbox = outbox
        self._on_message = on_message
        self._end: AsyncResult[None] = AsyncResult()
        self._call = ClientCall(connection, path, self._hear, self._ended)
        self._sending = Sending(self._call, outbox, encode, self._finish)
        self._sending.wake()

    @property
    def is_clear(self) -> bool:
        """Whether all messages have been written to the socket."""
        return self._call.is_clear

    def wait(self) -> None:
        """Block until the stream ends. Raises CallFailed, or what ``on_message`` raised."""
        self._end.get()

    def cancel(self) -> None:
        """Cancel the stream. This is idempotent."""
        self._call.cancel()

    def _hear(self, wire: bytes) -> None:
        if self._end.ready():
            return
        try:
            self._on_message(wire)
        except (Exception, gevent.Timeout) as error:  # noqa: BLE001 - ``wait`` raises it
            self._end.set_exception(error)
            self._call.cancel()

    def _finish(self) -> None:
        """Half-close the stream, because the outbox is closed and empty."""
        self._call.close_sending()

    def _ended(self, failure: CallFailed | None) -> None:
        if self._end.ready():
            return
        if failure is None:
            self._end.set()
        else:
            self._end.set_exception(failure)


class Upload:
    """A client-streaming call with one response. Producing a request may block."""

    def __init__(self, connection: Connection, path: str, requests: Iterator[bytes]) -> None:
        self._requests = requests
        self._answer: bytes | None = None
        self._end: AsyncResult[CallFailed | None] = AsyncResult()
        self._call = ClientCall(connection, path, self._hear, self._ended)
        self._clear = Event()
        self._call.on_clear = self._clear.set
        self._sender = gevent.spawn(self._send_all)

    def result(self) -> bytes:
        """Wait for the response. Raises CallFailed, or what the request iterator raised."""
        try:
            failure = self._end.get()
        finally:
            self._sender.kill(block=False)  # it may be blocked in the request iterator
            self._call.cancel()
        if failure is not None:
            raise failure
        if self._answer is None:
            raise CallFailed(Status.UNKNOWN, "the call ended without a response")
        return self._answer

    def cancel(self) -> None:
        """Cancel the call. This is idempotent."""
        self._call.cancel()

    def _send_all(self) -> None:
        try:
            for wire in self._requests:
                self._call.send(wire)
                while not (self._call.is_clear or self._call.over):
                    self._clear.clear()
                    self._clear.wait()
                if self._call.over:
                    return
        except Exception as error:  # noqa: BLE001 - ``result`` raises it
            self._end.set_exception(error)
            self._call.cancel()
        else:
            self._call.close_sending()

    def _ended(self, failure: CallFailed | None) -> None:
        if not self._end.ready():
            self._end.set(failure)

    def _hear(self, wire: bytes) -> None:
        self._answer = wire


class Channel:
    """A gRPC channel to one address, which reconnects on the next call after a failure.

    Backoff is the caller's job. Raises ValueError for an invalid address.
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
        self._connection = Connection(address, max_message_bytes, encryption, expected, met_at)

    def call(self, path: str, wire: bytes, timeout_seconds: float) -> bytes:
        """Make a unary call and wait for the response. Raises CallFailed."""
        outcome: AsyncResult[bytes | CallFailed] = AsyncResult()
        self.call_later(path, wire, timeout_seconds, outcome.set)
        answer = outcome.get()
        if isinstance(answer, bytes):
            return answer
        raise answer or closed()

    def call_later(
        self,
        path: str,
        wire: bytes,
        timeout_seconds: float,
        done: Callable[[bytes | CallFailed], None],
    ) -> None:
        """Start a unary call; ``callback`` gets the response or the error, on the hub.

        Raises CallFailed if the channel is closed.
        """
        ask(self._connection, path, wire, timeout_seconds, done)

    def stream(
        self,
        path: str,
        outbox: Outbox[T],
        encode: Callable[[T], bytes],
        on_message: Callable[[bytes], None],
    ) -> Stream[T]:
        """Open a stream. Raises CallFailed if closed; ``wait`` reports connection errors."""
        return Stream(self._connection, path, outbox, encode, on_message)

    def upload(self, path: str, requests: Iterator[bytes]) -> Upload:
        """Stream ``requests`` from a new greenlet. Raises CallFailed if the channel is closed."""
        return Upload(self._connection, path, requests)

    @property
    def is_idle(self) -> bool:
        """Whether no call is in progress."""
        return self._connection.is_idle

    def last_sign_of_life(self, now: float) -> float:
        """Return when the peer last showed activity. The caller must poll this regularly."""
        return self._connection.last_sign_of_life(now)

    def close(self) -> None:
        """Close the channel and fail all its calls."""
        self._connection.close()


def translated(error: CallFailed, address: str) -> TransportError:
    """Convert an RPC error to the exception that callers of this package expect."""
    if error.status is Status.UNAVAILABLE:
        return Unreachable(f"{address}: {error.why}")
    if error.status in {Status.DEADLINE_EXCEEDED, Status.CANCELLED}:
        return CallTimeout(f"{address}: timed out")
    return CallRefused(error.status.name.lower(), error.detail)
