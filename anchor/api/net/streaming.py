"""Streaming responses, which are generated while they are sent.

Gunicorn and Falcon keep a lot of state for each response in progress. Once they have produced the
status and headers, their request objects are released, and the stream costs little more than an
idle connection.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Any, Protocol

import gevent
from gevent.socket import wait_read

from anchor.api.net.connection import NEVER
from anchor.api.net.peer_state import has_hung_up
from anchor.etcd.errors import EtcdError
from anchor.event_loop.internal_errors import report
from anchor.event_loop.request_trace import Sending, spawn_with_context
from anchor.replica.errors import NodeError

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Generator, Iterable, Iterator

    from anchor.api.net.connection import Connection


class ResponseStreamer(Protocol):
    """Sends the body of a streaming response."""

    chunked: bool
    keep_alive: bool  # whether another request may follow the stream

    def serve(self, connection: Connection) -> bool:
        """Send the body. Return whether it is complete, as opposed to interrupted."""

    def close(self) -> None:
        """Release all resources. Always called."""


class StreamHandoff:
    """A placeholder body that carries a stream through Falcon; it is not meant to be iterated."""

    def __init__(self, streamer: ResponseStreamer) -> None:
        self.streamer = streamer

    def __iter__(self) -> Iterator[bytes]:
        """Yield nothing, so that another WSGI server sends an empty body."""
        return iter(())

    def close(self) -> None:
        """Close the stream, which no server has taken over."""
        self.streamer.close()


def streaming_head(
    status: str, headers: list[tuple[str, str]], date_line: bytes, *, chunked: bool, close: bool
) -> bytes:
    """Serialize the status line and headers of a streaming response."""
    framing = b"Transfer-Encoding: chunked\r\n" if chunked else b""
    lines = "".join(f"{name}: {value}\r\n" for name, value in headers).encode("latin-1")
    return b"HTTP/1.1 %b\r\n%b%b%b%b\r\n" % (
        status.encode("latin-1"),
        date_line,
        lines,
        framing,
        b"Connection: close\r\n" if close else b"",
    )


_POLL_SECONDS = 0.2


def run_while_connected[T](sock: socket.socket | None, function: Callable[[], T]) -> T | None:
    """Return the function's result, or kill it and return None if the client disconnects first."""
    task = spawn_with_context(function)
    tasks: list[gevent.Greenlet[..., Any]] = [task]
    if sock is not None:
        tasks.append(gevent.spawn(_await_disconnect, sock))
    try:
        gevent.wait(tasks, count=1)
        return task.get() if task.ready() else None
    finally:
        gevent.killall(tasks)


def _await_disconnect(sock: socket.socket) -> None:
    wait_read(sock.fileno())
    while not has_hung_up(sock):  # it has sent more bytes, which must stay unread
        gevent.sleep(_POLL_SECONDS)


_log = logging.getLogger("anchor.api")


class ChunkedBody:
    """Iterates over the chunks of a response, with a send deadline for each.

    Any error aborts the connection: the head has been sent, so truncation is the only way to report
    it. If the response ends when the connection does (HTTP/1.0, which many proxies use), a normal
    close would look like a complete response. Until the last chunk is sent, any close is therefore
    a TCP reset, even if this process dies. Gunicorn always calls ``close``.
    """

    def __init__(self, chunks: Iterable[bytes], connection: Connection) -> None:
        self._chunks = chunks
        self._connection = connection
        self._iterator: Generator[bytes] | None = None

    def __iter__(self) -> Iterator[bytes]:
        """Yield each chunk after the previous one has been sent."""
        self._iterator = self._generate()
        return self._iterator

    def _generate(self) -> Generator[bytes]:
        connection = self._connection
        connection.set_reset_on_close(True)
        try:
            for chunk in self._chunks:
                connection.set_send_deadline(len(chunk))
                with Sending():
                    yield chunk
                connection.deadline = NEVER  # generating the next chunk is not the client's time
        except (NodeError, EtcdError, OSError) as error:
            _log.error("a streamed response was aborted: %s", error)
            raise ConnectionAbortedError from None
        except Exception as error:  # noqa: BLE001 - every error aborts the connection
            report("a streamed response", error)
            raise ConnectionAbortedError from None
        connection.set_reset_on_close(False)
        connection.set_send_deadline(0)

    def close(self) -> None:
        """Release the source of the chunks."""
        if self._iterator is not None:
            self._iterator.close()  # ends the time of an interrupted chunk
            self._iterator = None
        close = getattr(self._chunks, "close", None)
        if close is not None:
            close()
