"""Sockets that wait as asyncio does, each time until one deadline at most.

Nothing is read before it is asked for, and nothing is kept between two waits but the socket. So
whoever is cancelled while it waits loses nothing, and leaves nothing behind.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
import time
from typing import TYPE_CHECKING

from anchor.client.core.resolver import first_to_accept, look_up

if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

    from anchor.client.core.resolver import Found

_PIECE_BYTES = 1 << 18


class TimedSocket:
    """A socket whose waits end with a TimeoutError at ``deadline``, on the monotonic clock."""

    def __init__(self, sock: socket.socket, deadline: float) -> None:
        self.deadline = deadline
        self._sock = sock
        self._pending: Callable[[], int] = int  # bytes that are decrypted and not received

    async def encrypt(self, context: ssl.SSLContext, host: str) -> None:
        """Shake hands; raises OSError, and the connection is closed then."""
        loop = asyncio.get_running_loop()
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
                    await self._wait(loop.add_reader, loop.remove_reader)
                except ssl.SSLWantWriteError:
                    await self._wait(loop.add_writer, loop.remove_writer)
                else:
                    self._pending = secured.pending
                    return
        except BaseException:
            self._sock.close()
            raise

    async def send(self, content: bytes) -> None:
        """Send all of it."""
        rest = memoryview(content)
        while rest:
            try:
                rest = rest[self._sock.send(rest) :]
            except (BlockingIOError, InterruptedError, ssl.SSLWantWriteError):
                loop = asyncio.get_running_loop()
                await self._wait(loop.add_writer, loop.remove_writer)
            except ssl.SSLWantReadError:  # new keys are on their way
                loop = asyncio.get_running_loop()
                await self._wait(loop.add_reader, loop.remove_reader)

    async def receive(self) -> bytes:
        """Wait for something, nothing at the end; others have their turn in any case."""
        loop = asyncio.get_running_loop()
        while True:
            if self._pending():  # here already, and nothing would tell
                await asyncio.sleep(0)
            else:
                await self._wait(loop.add_reader, loop.remove_reader)
            with contextlib.suppress(BlockingIOError, InterruptedError, ssl.SSLWantReadError):
                return self._sock.recv(_PIECE_BYTES)

    async def hears_within(self, seconds: float) -> bool:
        """Wait for something to read, but not for longer than this."""
        if self._pending():
            return True
        loop = asyncio.get_running_loop()
        until = min(self.deadline, time.monotonic() + seconds)
        return await _is_ready(self._sock, until, loop.add_reader, loop.remove_reader)

    async def _wait(self, begin: Callable[..., None], end: Callable[[int], Any]) -> None:
        if not await _is_ready(self._sock, self.deadline, begin, end):
            raise TimeoutError

    def fileno(self) -> int:
        """Give the descriptor, -1 once it is closed."""
        return self._sock.fileno()

    def cut(self) -> None:
        """End the connection under whoever waits on it."""
        with contextlib.suppress(OSError):  # it has ended
            self._sock.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Close it; not while somebody waits on it."""
        self._sock.close()


async def _is_ready(
    sock: socket.socket, until: float, begin: Callable[..., None], end: Callable[[int], Any]
) -> bool:
    """Wait until a socket can be read or written, as ``begin`` has it; False if it was too late."""
    loop = asyncio.get_running_loop()
    ready: asyncio.Future[bool] = loop.create_future()
    descriptor = sock.fileno()
    begin(descriptor, _settle, ready, True)
    # At least a moment: what is there already is in time.
    timer = loop.call_later(max(0.001, until - time.monotonic()), _settle, ready, False)
    try:
        return await ready
    finally:
        timer.cancel()
        end(descriptor)


def _settle(future: asyncio.Future[Any], result: object) -> None:
    if not future.done():
        future.set_result(result)


async def open_socket(host: str, port: int, deadline: float) -> TimedSocket:
    """Connect to a host; raises OSError, UnicodeError."""
    found = await _look_up(host, port, deadline)
    return TimedSocket(await first_to_accept(found, deadline, _connect), deadline)


async def _look_up(host: str, port: int, deadline: float) -> Found:
    """Find the addresses of a host: in a thread, which may outlast the deadline."""
    loop = asyncio.get_running_loop()
    looked_up: asyncio.Future[Found] = loop.create_future()

    def tell(found: Found) -> None:
        with contextlib.suppress(RuntimeError):  # the loop is closed: nobody waits any more
            loop.call_soon_threadsafe(_settle, looked_up, found)

    look_up(host, port, tell)
    async with asyncio.timeout(max(0.001, deadline - time.monotonic())):
        return await looked_up


async def _connect(sock: socket.socket, address: Any, seconds: float) -> None:  # noqa: ANN401
    sock.setblocking(False)
    async with asyncio.timeout(seconds):
        await asyncio.get_running_loop().sock_connect(sock, address)
