"""The HTTP/1.1 connection of both clients. Each client adds how to wait for its socket."""

from __future__ import annotations

import contextlib
import http.client
import math
import socket
import sys
from typing import TYPE_CHECKING, Final

from anchor.client.clock import clock
from anchor.client.errors import Unreachable
from anchor.client.http.connections import Response, describe_error, serialize_request
from anchor.client.http.framing import Body, take_head

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from anchor.client.http.connections import Request
    from anchor.client.http.token_file import ConnectionToken

# A stream calls ``should_leave`` after this long a silence, and then at this interval.
QUIET_SECONDS = 3.0
RECHECK_SECONDS = 0.5

_LAST_READ_SECONDS = 0.05  # for data that has arrived during that call


class BaseSocket:
    """The part of a socket that both clients share. ``deadline`` is on the client's clock."""

    def __init__(self, sock: socket.socket, deadline: float) -> None:
        self.deadline = deadline
        self.stall_seconds = math.inf  # the limit for a single read or write
        self.peeked = b""  # what ``wait_readable`` has taken from the socket
        self._sock = sock
        self._expects_tickets = False

    async def receive(self) -> bytes:
        """Return the next bytes, or b"" at the end. Raises TimeoutError at the deadline."""
        raise NotImplementedError

    def fileno(self) -> int:
        """Return the file descriptor, or -1 after ``close``."""
        return self._sock.fileno()

    def is_bound_to_another_thread(self) -> bool:
        """Return whether this is a socket of gevent, which works only in the thread of its hub."""
        hub = getattr(self._sock, "hub", None)
        return hub is not None and hub is not sys.modules["gevent"].get_hub()

    def abort(self) -> None:
        """Shut the connection down, which wakes a thread or task that waits on it."""
        with contextlib.suppress(OSError):  # already disconnected
            self._sock.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Close the socket. No task may wait on it."""
        self._sock.close()


class Stream:
    """See :class:`anchor.client.http.connections.Stream`."""

    def __init__(self, connection: BaseConnection[BaseSocket], body: Body) -> None:
        self.endpoint = connection.endpoint
        self.headers = body.headers
        self.should_leave: Callable[[], Awaitable[bool]] | None = None
        self._check_at = math.inf
        self._connection = connection
        self._body = body
        self._silent_since: float | None = None

    @property
    def has_old_token(self) -> bool:
        token = self._connection.token
        return token is not None and token.is_from_changed_file

    async def read_chunk(self, seconds: float) -> bytes:
        # Measure the silence across calls, so that repeated short, canceled waits add up.
        if self._silent_since is None:
            self._silent_since = clock()
            self._check_at = self._silent_since + QUIET_SECONDS
        try:
            chunk = await self._read_with_checks(self._silent_since + seconds)
        except TimeoutError:
            raise Unreachable(f"{self.endpoint} stopped sending data") from None
        except (OSError, http.client.HTTPException, ValueError) as error:
            reason = describe_error(error)
            raise Unreachable(f"{self.endpoint} dropped the connection: {reason}") from None
        self._silent_since = None
        return chunk

    async def _read_with_checks(self, deadline: float) -> bytes:
        while self.should_leave is not None and max(self._check_at, clock()) < deadline:
            with contextlib.suppress(TimeoutError):
                return await self._read(self._check_at)
            try:
                must_leave = await self.should_leave()
            finally:
                self._check_at = clock() + RECHECK_SECONDS
            if must_leave or clock() >= deadline:
                return await self._read(clock() + _LAST_READ_SECONDS)
        return await self._read(deadline)

    async def _read(self, deadline: float) -> bytes:
        self._connection.timed.deadline = deadline
        return await self._connection.read_chunk(self._body)

    def abort(self) -> None:
        self._connection.timed.abort()

    def close(self) -> None:
        self._connection.close()


class BaseConnection[S: BaseSocket]:
    """See :class:`anchor.client.http.connections.Connection`."""

    _make_stream = Stream

    def __init__(
        self,
        endpoint: str,
        sock: S,
        auth_headers: Mapping[str, str],
        token: ConnectionToken | None = None,
    ) -> None:
        self.endpoint = endpoint
        self.timed: Final = sock
        self.auth_headers = auth_headers  # the Authorization header, if any
        self.token = token
        self.received = bytearray()  # not yet parsed

    def _serialize(self, request: Request) -> bytes:
        return serialize_request(self.endpoint, request.with_headers(**self.auth_headers))

    def is_bound_to_another_thread(self) -> bool:
        return self.timed.is_bound_to_another_thread()

    def limit_stalls(self, seconds: float) -> None:
        self.timed.stall_seconds = seconds

    async def read_response(self, request: Request) -> tuple[Response, bool]:
        ended = not await self.fill_buffer()
        while (head := take_head(self.received, request.method, ended=ended)) is None:
            ended = not await self.fill_buffer()
        body = Body(head)
        if request.is_streaming and head.status == 200:
            return Response(200, head.headers, b"", self._make_stream(self, body)), False
        chunks = []
        while not body.ended:
            chunks.append(await self.read_chunk(body))
        reusable = not head.will_close and not self.received
        return Response(head.status, head.headers, b"".join(chunks)), reusable

    async def read_chunk(self, body: Body) -> bytes:
        """Return the next bytes of a body, or b"" at its end."""
        while not (chunk := body.take(self.received)) and not body.ended:
            if not await self.fill_buffer():
                body.end()
        return chunk

    async def fill_buffer(self) -> bool:
        """Receive more bytes into the buffer; return False at the end of the stream."""
        chunk = await self.timed.receive()
        self.received += chunk
        return bool(chunk)

    def fileno(self) -> int:
        return self.timed.fileno()

    def close(self) -> None:
        self.received.clear()  # An interrupted stream must not continue after a gap.
        self.timed.close()
