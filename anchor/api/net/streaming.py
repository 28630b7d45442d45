"""Streaming responses that take over the connection from Gunicorn and Falcon.

Those libraries keep a lot of state for each response in progress. Once they have produced the
status and headers, their request objects are released, and the stream costs little more than an
idle connection.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Protocol, TypeVar

import gevent
from gevent.socket import wait_read

from anchor.api.net.subscribers import has_hung_up
from anchor.system.request_trace import spawn_with_context

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Iterator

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


# --------------------------------------------------------------------- disconnects
# Cancels a request that waits indefinitely when its client disconnects.

_T = TypeVar("_T")
_POLL_SECONDS = 0.2


def run_while_connected(sock: socket.socket | None, function: Callable[[], _T]) -> _T | None:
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
