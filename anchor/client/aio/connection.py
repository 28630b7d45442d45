"""An HTTP connection for the asyncio client."""

from __future__ import annotations

import http.client
import time
from typing import TYPE_CHECKING

from anchor.client.aio.framing import Body, serialize_request, take_head
from anchor.client.aio.sockets import open_socket
from anchor.client.connections import Response
from anchor.client.core.credentials import open_connection
from anchor.client.endpoints import host_and_port
from anchor.client.errors import Unreachable

if TYPE_CHECKING:
    import ssl
    from collections.abc import Mapping

    from anchor.client.aio.sockets import TimedSocket
    from anchor.client.connections import Request
    from anchor.client.core.credentials import Credentials


class Connection:
    """See :class:`anchor.client.connections.Connection`."""

    def __init__(self, endpoint: str, sock: TimedSocket, auth_headers: Mapping[str, str]) -> None:
        self.endpoint = endpoint
        self.timed = sock
        self._auth_headers = auth_headers  # the Authorization header, if any
        self.received = bytearray()  # not yet parsed

    async def write_request(self, request: Request, deadline: float) -> None:
        self.timed.deadline = deadline
        request = request.with_headers(**self._auth_headers)
        await self.timed.send(serialize_request(self.endpoint, request))

    async def wait_readable(self, seconds: float) -> bool:
        return await self.timed.wait_readable(seconds)

    async def read_response(self, request: Request) -> tuple[Response, bool]:
        ended = False
        while (head := take_head(self.received, request.method, ended=ended)) is None:
            ended = not await self.fill_buffer()
        body = Body(head)
        if request.is_streaming and head.status == 200:
            return Response(200, head.headers, b"", Stream(self, body)), False
        chunks = [body.take(self.received)]
        while not body.ended:
            if not await self.fill_buffer():
                body.end()
            chunks.append(body.take(self.received))
        reusable = not head.will_close and not self.received
        return Response(head.status, head.headers, b"".join(chunks)), reusable

    async def fill_buffer(self) -> bool:
        """Receive more bytes into the buffer; return False at the end of the stream."""
        chunk = await self.timed.receive()
        self.received += chunk
        return bool(chunk)

    def fileno(self) -> int:
        return self.timed.fileno()

    def close(self) -> None:
        self.timed.close()


async def connect(
    endpoint: str, timeout: float, credentials: Credentials | None = None
) -> Connection:
    """Connect to an endpoint. Raises NotSent."""
    deadline = time.monotonic() + timeout
    host, port = host_and_port(endpoint)

    async def open_transport(context: ssl.SSLContext | None) -> TimedSocket:
        sock = await open_socket(host, port, deadline)
        if context is not None:
            await sock.start_tls(context, host)
        return sock

    return Connection(endpoint, *await open_connection(endpoint, credentials, open_transport))


class Stream:
    """See :class:`anchor.client.connections.Stream`."""

    def __init__(self, connection: Connection, body: Body) -> None:
        self.endpoint = connection.endpoint
        self._connection = connection
        self._body = body
        self._silent_since: float | None = None

    async def read_chunk(self, seconds: float) -> bytes:
        # Measure the silence across calls, so that repeated short, canceled waits add up.
        if self._silent_since is None:
            self._silent_since = time.monotonic()
        self._connection.timed.deadline = self._silent_since + seconds
        try:
            while not (chunk := self._body.take(self._connection.received)):
                if self._body.ended:
                    return b""
                if not await self._connection.fill_buffer():
                    self._body.end()
        except (OSError, http.client.HTTPException, ValueError) as error:
            raise Unreachable(f"{self.endpoint} dropped the connection: {error!r}") from None
        self._silent_since = None
        return chunk

    def abort(self) -> None:
        self._connection.timed.abort()

    def close(self) -> None:
        self._connection.close()
