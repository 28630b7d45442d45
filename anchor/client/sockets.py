"""Sockets whose every wait ends with one deadline.

A socket's own timeout begins anew with each byte that comes: a node that sends one now and then
would be waited for without end. So it is set before each wait, to what is left until the deadline.
"""

from __future__ import annotations

import contextlib
import io
import select
import socket
import time
from typing import TYPE_CHECKING

from anchor.client.core.resolver import first_to_accept, look_up

if TYPE_CHECKING:
    import ssl
    from typing import Any

    from anchor.client.core.resolver import Found


class TimedSocket:
    """What ``http.client`` needs of a socket; ``deadline`` is on the monotonic clock."""

    def __init__(self, sock: socket.socket, deadline: float) -> None:
        self.deadline = deadline
        self.has_ended = False  # the other side has said all
        self._sock = sock
        self._is_encrypted = False

    def encrypt(self, context: ssl.SSLContext, host: str) -> None:
        """Shake hands; raises OSError, and the connection is closed then."""
        try:
            self.limit()
            self._sock = context.wrap_socket(
                self._sock, server_hostname=host, suppress_ragged_eofs=False
            )
        except BaseException:
            self._sock.close()
            raise
        self._is_encrypted = True

    def sendall(self, content: bytes) -> None:
        """Send all of it; raises TimeoutError at the deadline."""
        if not self._is_encrypted:
            self.limit()
            self._sock.sendall(content)
            return
        rest = memoryview(content)
        while rest:  # each record would have the whole time anew
            self.limit()
            rest = rest[self._sock.send(rest) :]

    def makefile(self, _mode: str) -> io.BufferedReader:
        """Give what is received; reading raises TimeoutError at the deadline."""
        return io.BufferedReader(_Received(self._sock.makefile("rb", buffering=0), self))

    def hears_within(self, seconds: float) -> bool:
        """Wait for something to read, but not for longer than this."""
        poll = select.poll()
        poll.register(self._sock, select.POLLIN)
        return bool(poll.poll(1000 * max(0.0, min(seconds, self.deadline - time.monotonic()))))

    def fileno(self) -> int:
        """Give the descriptor, -1 once it is closed."""
        return self._sock.fileno()

    def cut(self) -> None:
        """End the connection under whoever waits on it, in another thread perhaps."""
        with contextlib.suppress(OSError):  # it has ended
            self._sock.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Close it, once what was made of it is closed too."""
        self._sock.close()

    def limit(self) -> None:
        """Let the next wait end with the deadline."""
        remaining = self.deadline - time.monotonic()
        if remaining <= 0:
            raise TimeoutError
        self._sock.settimeout(remaining)


class _Received(io.RawIOBase):
    """Reads from a socket, and limits each wait for it."""

    def __init__(self, raw: socket.SocketIO, timed: TimedSocket) -> None:
        self._raw = raw
        self._timed = timed

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int | None:  # noqa: ANN401 - as its base has it
        self._timed.limit()
        size = self._raw.readinto(buffer)
        self._timed.has_ended = size == 0
        return size

    def close(self) -> None:
        self._raw.close()
        super().close()


async def open_socket(host: str, port: int, deadline: float) -> TimedSocket:
    """Connect to a host; raises OSError, UnicodeError."""
    found: list[Found] = []
    looking = look_up(host, port, found.append)
    if looking is not None:
        looking.join(max(0.001, deadline - time.monotonic()))
    if not found:
        raise TimeoutError
    return TimedSocket(await first_to_accept(found[0], deadline, _connect), deadline)


async def _connect(sock: socket.socket, address: Any, seconds: float) -> None:  # noqa: ANN401
    sock.settimeout(seconds)
    sock.connect(address)
