"""Blocking sockets whose operations share one deadline.

A socket's own timeout restarts with every byte, so a trickling server could block the client
forever. The timeout is therefore reset before each operation to the time remaining.
"""

from __future__ import annotations

import contextlib
import io
import select
import socket
import time
from typing import TYPE_CHECKING

from anchor.client.core.resolver import connect_to_first, resolve_host

if TYPE_CHECKING:
    import ssl
    from collections.abc import Callable
    from typing import Any

    from anchor.client.core.resolver import Resolution


class TimedSocket:
    """The socket interface that ``http.client`` needs. ``deadline`` is on the monotonic clock."""

    def __init__(self, sock: socket.socket, deadline: float) -> None:
        self.deadline = deadline
        self.at_eof = False  # the last read returned EOF
        self._sock = sock
        self._uses_tls = False

    def start_tls(self, context: ssl.SSLContext, host: str) -> None:
        """Perform the TLS handshake. On failure, closes the socket and raises OSError."""
        try:
            self.apply_deadline()
            self._sock = context.wrap_socket(
                self._sock, server_hostname=host, suppress_ragged_eofs=False
            )
        except BaseException as error:
            self._sock.close()
            close_abandoned_socket(error, context.sslsocket_class)
            raise
        self._uses_tls = True

    def sendall(self, content: bytes) -> None:
        """Send all bytes. Raises TimeoutError at the deadline."""
        if not self._uses_tls:
            self.apply_deadline()
            self._sock.sendall(content)
            return
        rest = memoryview(content)
        while rest:  # TLS sendall would restart the timeout for each record
            self.apply_deadline()
            rest = rest[self._sock.send(rest) :]

    def recv(self, size: int) -> bytes:
        """Return up to ``size`` bytes, or b"" at the end. Raises TimeoutError at the deadline."""
        self.apply_deadline()
        return self._sock.recv(size)

    def makefile(self, _mode: str) -> io.BufferedReader:
        """Return a file for reading, which raises TimeoutError at the deadline."""
        return io.BufferedReader(_DeadlineReader(self._sock.makefile("rb", buffering=0), self))

    def wait_readable(self, seconds: float) -> bool:
        """Wait up to ``seconds`` for data; return whether there is any."""
        poll = select.poll()
        poll.register(self._sock, select.POLLIN)
        return bool(poll.poll(1000 * max(0.0, min(seconds, self.deadline - time.monotonic()))))

    def fileno(self) -> int:
        """Return the file descriptor, or -1 after ``close``."""
        return self._sock.fileno()

    def abort(self) -> None:
        """Shut the connection down, which wakes a thread that is blocked on it."""
        with contextlib.suppress(OSError):  # already disconnected
            self._sock.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Close the socket. This takes effect once the files from ``makefile`` are closed too."""
        self._sock.close()

    def apply_deadline(self) -> None:
        """Set the socket's timeout to the time remaining. Raises TimeoutError if there is none."""
        remaining = self.deadline - time.monotonic()
        if remaining <= 0:
            raise TimeoutError
        self._sock.settimeout(remaining)


class _DeadlineReader(io.RawIOBase):
    """Reads from a socket, applying the deadline to each read."""

    def __init__(self, raw: socket.SocketIO, timed: TimedSocket) -> None:
        self._raw = raw
        self._timed = timed

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int | None:  # noqa: ANN401 - as in the base class
        self._timed.apply_deadline()
        size = self._raw.readinto(buffer)
        self._timed.at_eof = size == 0
        return size

    def close(self) -> None:
        self._raw.close()
        super().close()


async def open_socket(
    host: str,
    port: int,
    deadline: float,
    on_socket: Callable[[socket.socket], None] | None = None,
) -> TimedSocket:
    """Connect to a host. Raises OSError or UnicodeError.

    ``on_socket`` gets each socket before it connects, so that another thread can abort it.
    """

    async def connect(sock: socket.socket, address: Any, seconds: float) -> None:  # noqa: ANN401
        sock.settimeout(seconds)
        if on_socket is not None:
            on_socket(sock)
        sock.connect(address)

    results: list[Resolution] = []
    thread = resolve_host(host, port, results.append)
    if thread is not None:
        thread.join(max(0.001, deadline - time.monotonic()))
    if not results:
        raise TimeoutError
    return TimedSocket(await connect_to_first(results[0], deadline, connect), deadline)


def close_abandoned_socket(error: BaseException, tls_class: type[socket.socket]) -> None:
    """Close the socket that a failed ``wrap_socket`` has created.

    Older releases of Python leave it open if the peer has reset the connection already, and only
    the traceback refers to it.
    """
    entry = error.__traceback__
    while entry is not None and (entry := entry.tb_next) is not None:
        if isinstance(abandoned := entry.tb_frame.f_locals.get("self"), tls_class):
            abandoned.close()
