"""Client side of the peer RPCs: method paths, channels and streams.

Messages are bytes at this level. An item in an outbox is encoded only when it is sent.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import gevent
from gevent.event import AsyncResult, Event

from anchor.http2.grpc_framing import CallFailed, Status
from anchor.transport.errors import (
    CallRejected,
    CallTimeout,
    ClientPort,
    TransportError,
    Unreachable,
)
from anchor.transport.rpc.client import ClientCall, Connector
from anchor.transport.rpc.outbox_sender import OutboxSender

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.transport.outbox import Outbox


PEER = "anchor.v1.Peer"
FORWARD = "anchor.v1.Forward"

APPEND_ENTRIES = f"/{PEER}/AppendEntries"
HEARTBEAT = f"/{PEER}/Heartbeat"
REQUEST_VOTE = f"/{PEER}/RequestVote"
TIMEOUT_NOW = f"/{PEER}/TimeoutNow"
JOIN = f"/{PEER}/Join"
INVITE = f"/{PEER}/Invite"
REMOVE = f"/{PEER}/Remove"
ADMIN = f"/{PEER}/Order"
IDENTIFY = f"/{PEER}/Identify"
COMPARE_DIGEST = f"/{PEER}/CompareDigest"
INSPECT = f"/{PEER}/Inspect"
INSTALL_SNAPSHOT = f"/{PEER}/InstallSnapshot"
FORWARD_STREAM = f"/{FORWARD}/Forward"

# Only this text tells a node's client port from a peer port that lacks a method.
_CLIENT_PORT_HINT = "help etcd"


class Stream[T]:
    """An outgoing bidirectional stream that sends the items of an outbox.

    ``on_message`` runs on the event loop and must not block. An exception from it ends the stream.
    """

    def __init__(
        self,
        connector: Connector,
        path: str,
        outbox: Outbox[T],
        encode: Callable[[T], bytes | list[bytes]],
        on_message: Callable[[bytes], None],
    ) -> None:
        """Open the stream. Raises CallFailed if closed; ``wait`` reports connection errors."""
        self._on_message = on_message
        self._result: AsyncResult[None] = AsyncResult()
        self._call = ClientCall(connector, path, self._on_response, self._on_end)
        self._sender = OutboxSender(self._call, outbox, encode, self._call.close_sending)
        self._sender.drain()

    @property
    def is_writable(self) -> bool:
        """Whether all messages have been written to the socket."""
        return self._call.is_writable

    def wait(self) -> None:
        """Block until the stream ends. Raises CallFailed, or what ``on_message`` raised."""
        self._result.get()

    def cancel(self) -> None:
        """Cancel the stream. This is idempotent."""
        self._call.cancel()

    def _on_response(self, wire: bytes) -> None:
        if self._result.ready():
            return
        try:
            self._on_message(wire)
        except (Exception, gevent.Timeout) as error:  # noqa: BLE001 - ``wait`` raises it
            self._result.set_exception(error)
            self._call.cancel()

    def _on_end(self, error: CallFailed | None) -> None:
        if self._result.ready():
            return
        if error is None:
            self._result.set()
        else:
            self._result.set_exception(error)


class Upload:
    """A client-streaming call with one response. Producing a request may block."""

    def __init__(self, connector: Connector, path: str, requests: Iterator[bytes]) -> None:
        """Stream ``requests`` from a new greenlet. Raises CallFailed if the channel is closed."""
        self._requests = requests
        self._response: bytes | None = None
        self._result: AsyncResult[CallFailed | None] = AsyncResult()
        self._call = ClientCall(connector, path, self._on_response, self._on_end)
        self._writable = Event()
        self._call.on_writable = self._writable.set
        self._sender = gevent.spawn(self._send_all)

    def result(self) -> bytes:
        """Wait for the response. Raises CallFailed, or what the request iterator raised."""
        try:
            error = self._result.get()
        finally:
            self._sender.kill(block=False)  # it may be blocked in the request iterator
            self._call.cancel()
        if error is not None:
            raise error
        if self._response is None:
            raise _no_response()
        return self._response

    def cancel(self) -> None:
        """Cancel the call. This is idempotent."""
        self._call.cancel()

    def _send_all(self) -> None:
        try:
            for wire in self._requests:
                self._call.send(wire)
                while not (self._call.is_writable or self._call.is_closed):
                    self._writable.clear()
                    self._writable.wait()
                if self._call.is_closed:
                    return
        except Exception as error:  # noqa: BLE001 - ``result`` raises it
            self._result.set_exception(error)
            self._call.cancel()
        else:
            self._call.close_sending()

    def _on_end(self, error: CallFailed | None) -> None:
        if not self._result.ready():
            self._result.set(error)

    def _on_response(self, wire: bytes) -> None:
        self._response = wire


class Channel(Connector):
    """A gRPC channel to one address, which reconnects on the next call after a failure.

    Backoff is the caller's job. Raises ValueError for an invalid address.
    """

    def call(self, path: str, wire: bytes, timeout_seconds: float) -> bytes:
        """Make a unary call and wait for the response. Raises CallFailed."""
        result: AsyncResult[bytes | CallFailed] = AsyncResult()
        self.call_async(path, wire, timeout_seconds, result.set)
        response = result.get()
        if isinstance(response, CallFailed):
            raise response
        return response or b""

    def call_async(
        self,
        path: str,
        wire: bytes,
        timeout_seconds: float,
        callback: Callable[[bytes | CallFailed], None],
    ) -> None:
        """Start a unary call; ``callback`` gets the response or the error, on the event loop.

        Raises CallFailed if the channel is closed.
        """
        responses: list[bytes] = []

        def on_end(error: CallFailed | None) -> None:
            callback(error or (responses[0] if responses else _no_response()))

        call = ClientCall(self, path, responses.append, on_end, timeout_seconds)
        call.send(wire)
        call.close_sending()


def _no_response() -> CallFailed:
    return CallFailed(Status.UNKNOWN, "the call ended without a response")


def to_transport_error(error: CallFailed, address: str) -> TransportError:
    """Convert an RPC error to the exception that callers of this package expect."""
    if error.status is Status.UNAVAILABLE:
        return Unreachable(f"{address}: {error.reason}")
    if error.status in {Status.DEADLINE_EXCEEDED, Status.CANCELLED}:
        return CallTimeout(f"{address}: timed out")
    if error.status is Status.UNIMPLEMENTED and _CLIENT_PORT_HINT in error.detail:
        return ClientPort(address)
    return CallRejected(error.status.name.lower(), error.detail)


# the kernel accepts this much at once, so the first sample says little
INITIAL_CHUNK_BYTES = 64 << 10
MIN_CHUNK_BYTES = 16 << 10
MIN_SAMPLE_BYTES = MIN_CHUNK_BYTES // 2


class ChunkSizer:
    """The size of the next chunk of one stream.

    Call ``on_send_start`` and ``on_send_end`` around each chunk. Skip chunks below
    ``MIN_SAMPLE_BYTES``, whose timing is meaningless.

    A message in flight is lost if the connection breaks, and it delays everything behind it. So the
    send time of each chunk is measured, and the next chunk is sized to be sent within a target
    time.
    """

    __slots__ = ("_max_bytes", "_started_at", "_target_seconds", "in_flight_bytes", "size_bytes")

    def __init__(self, max_bytes: int, target_seconds: float) -> None:
        """``target_seconds`` is how long sending one chunk should take."""
        self.size_bytes = min(INITIAL_CHUNK_BYTES, max_bytes)
        self._max_bytes = max_bytes
        self._target_seconds = target_seconds
        self.in_flight_bytes = 0
        self._started_at = 0.0

    def on_send_start(self, size_bytes: int) -> None:
        """Record that a chunk of this size is being sent."""
        self.in_flight_bytes = size_bytes
        self._started_at = time.monotonic()

    def on_send_end(self) -> None:
        """Update the size. It at most doubles, because the chunk may only be in a kernel buffer."""
        elapsed_seconds = max(time.monotonic() - self._started_at, 1e-6)
        target_bytes = int(self.in_flight_bytes * self._target_seconds / elapsed_seconds)
        max_bytes = min(2 * self.size_bytes, self._max_bytes)
        self.size_bytes = max(MIN_CHUNK_BYTES, min(target_bytes, max_bytes))
        self.in_flight_bytes = 0
