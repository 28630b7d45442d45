"""I/O for the asyncio client: non-blocking sockets whose operations share one deadline.

Canceling a wait loses no data and leaves no reader registered.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import ssl
import sys
from selectors import EVENT_READ, EVENT_WRITE
from typing import TYPE_CHECKING

from anchor.client.aio.readiness import is_ready, set_result
from anchor.client.clock import clock
from anchor.client.http.base_io import BaseConnection, BaseSocket
from anchor.client.http.credentials import open_connection
from anchor.client.http.endpoints import host_and_port
from anchor.client.http.resolver import LOOKUP_WAIT_SECONDS, connect_to_first, name_of
from anchor.client.sync_io import close_abandoned_socket

if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

    from anchor.client.http.connections import Request
    from anchor.client.http.credentials import Credentials
    from anchor.client.http.resolver import Resolution

_RECEIVE_BYTES = 1 << 18


class Connection(BaseConnection["TimedSocket"]):
    """A connection that waits in the event loop."""

    async def write_request(self, request: Request, deadline: float) -> None:
        self.timed.deadline = deadline
        await self.timed.send(self._serialize(request))

    async def wait_readable(self, seconds: float) -> bool:
        return await self.timed.wait_readable(seconds)


async def connect(
    endpoint: str, timeout: float, credentials: Credentials | None = None
) -> Connection:
    """Connect to an endpoint. Raises NotSent."""
    if credentials and credentials.token_command:
        await credentials.token_command.refresh(timeout, asyncio.sleep)
    deadline = clock() + timeout
    host, port = host_and_port(endpoint)

    async def open_transport(context: ssl.SSLContext | None) -> TimedSocket:
        sock = await open_socket(host, port, deadline)
        if context is not None:
            await sock.start_tls(context, host)
        return sock

    return await open_connection(endpoint, credentials, open_transport, Connection, deadline)


class TimedSocket(BaseSocket):
    """A socket whose operations raise TimeoutError at ``deadline`` on the client's clock."""

    def __init__(self, sock: socket.socket, deadline: float) -> None:
        super().__init__(sock, deadline)
        self._pending: Callable[[], int] = int  # the count of decrypted, unread bytes
        self._is_readable = False  # according to ``wait_readable``

    async def start_tls(self, context: ssl.SSLContext, host: str) -> None:
        """Perform the TLS handshake. On failure, closes the socket and raises OSError."""
        try:
            self._sock = secured = context.wrap_socket(
                self._sock,
                server_hostname=host,
                do_handshake_on_connect=False,
                suppress_ragged_eofs=False,
            )
            while True:
                try:
                    secured.do_handshake()
                except ssl.SSLWantReadError:
                    await self._wait(EVENT_READ)
                except ssl.SSLWantWriteError:
                    await self._wait(EVENT_WRITE)
                else:
                    self._pending = secured.pending
                    self._expects_tickets = True
                    return
        except BaseException as error:
            self._sock.close()
            close_abandoned_socket(error, context.sslsocket_class)
            raise

    async def send(self, content: bytes) -> None:
        """Send all bytes."""
        rest = memoryview(content)
        while rest:
            try:
                rest = rest[self._sock.send(rest) :]
            except BlockingIOError, InterruptedError, ssl.SSLWantWriteError:
                await self._wait(EVENT_WRITE)
            except ssl.SSLWantReadError:  # a TLS key update is in progress
                await self._wait(EVENT_READ)

    async def receive(self) -> bytes:
        """Return the next bytes, or b"" at the end of the stream. Always yields to the loop.

        ``wait_readable`` counts as that wait.
        """
        if self.peeked:
            peeked, self.peeked = self.peeked, b""
            return peeked
        while True:
            if self._pending():  # already decrypted, so the socket would not become readable
                await asyncio.sleep(0)
            elif not self._is_readable:
                await self._wait(EVENT_READ)
            self._is_readable = False
            with contextlib.suppress(BlockingIOError, InterruptedError, ssl.SSLWantReadError):
                return self._sock.recv(_RECEIVE_BYTES)

    async def wait_readable(self, seconds: float) -> bool:
        """Wait up to ``seconds`` for data; return whether there is any."""
        if self.peeked or self._pending():
            return True
        until = min(self.deadline, clock() + seconds)
        while await is_ready(self._sock, EVENT_READ, until):
            if not self._expects_tickets:
                self._is_readable = True
                return True
            # TLS 1.3 session tickets make the socket readable too.
            with contextlib.suppress(BlockingIOError, ssl.SSLWantReadError):
                self.peeked = self._sock.recv(_RECEIVE_BYTES)
                self._expects_tickets = False
                return True
        return False

    async def _wait(self, event: int) -> None:
        until = min(self.deadline, clock() + self.stall_seconds)
        if not await is_ready(self._sock, event, until):
            raise TimeoutError


async def open_socket(host: str, port: int, deadline: float) -> TimedSocket:
    """Connect to a host. Raises OSError or UnicodeError."""
    addresses = await _resolve(host, port, deadline)
    return TimedSocket(await connect_to_first(addresses, deadline, _connect), deadline)


async def _resolve(host: str, port: int, deadline: float) -> Resolution:
    """Resolve a host name. Raises LookupPendingError if that is slow."""
    loop = asyncio.get_running_loop()
    resolved: asyncio.Future[None] = loop.create_future()
    is_new = False

    def notify() -> None:
        nonlocal is_new
        is_new = True
        with contextlib.suppress(RuntimeError):  # the loop was closed
            loop.call_soon_threadsafe(set_result, resolved, None)

    name = name_of(host, port)
    with name.look_up(notify, min(LOOKUP_WAIT_SECONDS, deadline - clock())) as seconds:
        if not is_new:  # An IP address is resolved at once.
            await asyncio.wait([resolved], timeout=seconds)
        return name.result(is_new=is_new)


async def _connect(sock: socket.socket, address: Any, seconds: float) -> None:  # noqa: ANN401
    """Connect a socket.

    ``asyncio.timeout`` would discard an established connection if the loop is late, and the retries
    of thousands of tasks would keep it late.
    """
    sock.setblocking(False)
    with contextlib.suppress(BlockingIOError, InterruptedError):
        sock.connect(address)
    if not await is_ready(sock, EVENT_WRITE, clock() + seconds):
        raise TimeoutError
    if code := sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
        if sys.platform == "win32":
            import ctypes  # noqa: PLC0415 - only here, where strerror lacks the socket errors

            raise ctypes.WinError(code)
        raise OSError(code, os.strerror(code))
