"""An HTTP connection for the asyncio client."""

from __future__ import annotations

import asyncio
import contextlib
import http.client
import io
import os
import re
import socket
import ssl
from typing import TYPE_CHECKING, NamedTuple, TypeAlias

from anchor.client.clock import clock
from anchor.client.connections import INTERIM_STATUSES, Response, serialize_request
from anchor.client.core.credentials import open_connection
from anchor.client.core.resolver import LOOKUP_WAIT_SECONDS, connect_to_first, name_of
from anchor.client.endpoints import host_and_port
from anchor.client.errors import Unreachable
from anchor.client.sync_io import BaseSocket, close_abandoned_socket

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from typing import Any

    from anchor.client.connections import Request
    from anchor.client.core.credentials import Credentials
    from anchor.client.core.resolver import Resolution
    from anchor.client.core.token_file import FileToken


class Connection:
    """See :class:`anchor.client.connections.Connection`."""

    def __init__(
        self,
        endpoint: str,
        sock: TimedSocket,
        auth_headers: Mapping[str, str],
        token: FileToken | None = None,
    ) -> None:
        self.endpoint = endpoint
        self.timed = sock
        self._auth_headers = auth_headers  # the Authorization header, if any
        self.token = token
        self.received = bytearray()  # not yet parsed

    async def write_request(self, request: Request, deadline: float) -> None:
        self.timed.deadline = deadline
        request = request.with_headers(**self._auth_headers)
        await self.timed.send(serialize_request(self.endpoint, request))

    async def wait_readable(self, seconds: float) -> bool:
        return await self.timed.wait_readable(seconds)

    def limit_stalls(self, seconds: float) -> None:
        self.timed.stall_seconds = seconds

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
    deadline = clock() + timeout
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
            self._silent_since = clock()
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


# --------------------------------------------------------------------- framing
# Parses HTTP/1.1 responses incrementally, without I/O.
#
# Heads go through ``http.client``, so both clients behave the same. Bodies are parsed here, because
# ``http.client`` reads only from blocking files.

MAX_HEAD_BYTES = 1 << 16
MAX_LINE_BYTES = 1 << 12
"""The limit for a chunk-size line, including extensions."""

_END_OF_HEAD = re.compile(rb"\n\r?\n")
_INTERIM_LINES = tuple(b"HTTP/1.1 %d" % status for status in INTERIM_STATUSES)
_OTHER_FIELDS = (
    rb"(?:(?!(?i:connection|content-length|transfer-encoding):)"
    rb"[A-Za-z-]{1,99}: [!-~][ -~]{0,999}\r\n){0,40}"
)
_USUAL_HEAD = re.compile(
    rb"HTTP/1\.1 (20[01]) [ A-Za-z]{0,99}\r\n(%b(?i:content-length): ([0-9]{1,9})\r\n%b)\r\n"
    % (_OTHER_FIELDS, _OTHER_FIELDS)
)
_SIZE = re.compile(rb"([0-9A-Fa-f]{1,15})[ \t]*(?:;.*)?")


class _BufferSocket:
    """A fake socket from which ``http.client`` reads a response head."""

    def __init__(self, received: bytes) -> None:
        self._received = received

    def makefile(self, _mode: str) -> io.BytesIO:
        return io.BytesIO(self._received)


class Head(NamedTuple):
    """A response head, with the attributes of ``http.client.HTTPResponse`` that frame the body."""

    status: int
    headers: http.client.HTTPMessage
    length: int | None
    chunked: bool = False
    will_close: bool = False


def _take_usual_head(received: bytearray) -> Head | None:
    """Parse the head of a node's usual response, in a fifth of the time of ``http.client``."""
    if (match := _USUAL_HEAD.match(received)) is None:
        return None
    head = Head(int(match[1]), http.client.HTTPMessage(), int(match[3]))
    for line in match[2].decode().splitlines():
        head.headers.set_raw(*line.split(": ", 1))
    del received[: match.end()]
    return head


def take_head(received: bytearray, method: str, *, ended: bool) -> Head | None:
    """Remove and return the response head, or return None if it is incomplete.

    Raises HTTPException if the head is invalid or too long, or if the stream ``ended`` within it.
    """
    if method != "HEAD" and (usual := _take_usual_head(received)):
        return usual
    while True:
        match = _END_OF_HEAD.search(received)
        is_not_http = b"\n" in received and not received.startswith(b"HTTP/")
        if match is None and not ended and not is_not_http:
            if len(received) > MAX_HEAD_BYTES:
                raise http.client.LineTooLong("head")
            return None
        size = len(received) if match is None else match.end()
        if match is not None and received.startswith(_INTERIM_LINES):
            del received[:size]
            continue
        head = http.client.HTTPResponse(_BufferSocket(received[:size]), method=method)  # type: ignore[arg-type]
        head.begin()
        if match is None:
            raise http.client.IncompleteRead(bytes(received))
        del received[:size]
        return Head(head.status, head.headers, head.length, bool(head.chunked), head.will_close)


class Body:
    """Parses a response body with the framing that its head declares (RFC 9112 §6.3)."""

    def __init__(self, head: Head) -> None:
        self._is_chunked = head.chunked
        # bytes left in the chunk; None: until EOF
        self._remaining = 0 if self._is_chunked else head.length
        self._take_line = self._take_size
        self.ended = self._remaining == 0 and not self._is_chunked

    def take(self, received: bytearray) -> bytes:
        """Remove and return the available body bytes. Raises ValueError or HTTPException."""
        chunks = []
        while received and not self.ended:
            if self._remaining == 0:
                if (line := _take_line(received)) is None:
                    break
                self._take_line(line)
                continue
            chunk = bytes(received[: self._remaining])
            del received[: self._remaining]
            chunks.append(chunk)
            if self._remaining is not None:
                self._remaining -= len(chunk)
                self.ended = self._remaining == 0 and not self._is_chunked
        return b"".join(chunks)

    def end(self) -> None:
        """Handle the end of the stream. Raises IncompleteRead if the body is incomplete."""
        if self._remaining is not None and not self.ended:
            raise http.client.IncompleteRead(b"", self._remaining or None)
        self.ended = True

    def _take_size(self, line: bytes) -> None:
        size = _SIZE.fullmatch(line)
        if size is None:
            raise ValueError("invalid chunk size")
        self._remaining = int(size[1], 16)
        self._take_line = self._take_end if self._remaining else self._take_trailer

    def _take_end(self, line: bytes) -> None:
        if line:
            raise ValueError("a chunk is longer than its declared size")
        self._take_line = self._take_size

    def _take_trailer(self, line: bytes) -> None:
        self.ended = not line


def _take_line(received: bytearray) -> bytes | None:
    """Remove and return a line without its line ending, or return None if it is incomplete."""
    end = received.find(b"\n", 0, MAX_LINE_BYTES)
    if end < 0:
        if len(received) >= MAX_LINE_BYTES:
            raise http.client.LineTooLong("chunk size")
        return None
    line = bytes(received[:end]).removesuffix(b"\r")
    del received[: end + 1]
    return line


# --------------------------------------------------------------------- sockets
# Non-blocking sockets for asyncio, whose operations share one deadline.
#
# Nothing is read ahead or buffered between waits, so canceling a wait loses no data and leaves no
# reader registered.

_RECEIVE_BYTES = 1 << 18
_Subscribe: TypeAlias = "Callable[..., object]"


class TimedSocket(BaseSocket):
    """A socket whose operations raise TimeoutError at ``deadline`` on the client's clock."""

    def __init__(self, sock: socket.socket, deadline: float) -> None:
        super().__init__(sock, deadline)
        self._pending: Callable[[], int] = int  # the count of decrypted, unread bytes
        self._is_readable = False  # according to ``wait_readable``

    async def start_tls(self, context: ssl.SSLContext, host: str) -> None:
        """Perform the TLS handshake. On failure, closes the socket and raises OSError."""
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
            except (BlockingIOError, InterruptedError, ssl.SSLWantWriteError):
                loop = asyncio.get_running_loop()
                await self._wait(loop.add_writer, loop.remove_writer)
            except ssl.SSLWantReadError:  # a TLS key update is in progress
                loop = asyncio.get_running_loop()
                await self._wait(loop.add_reader, loop.remove_reader)

    async def receive(self) -> bytes:
        """Return the next bytes, or b"" at the end of the stream. Always yields to the loop.

        ``wait_readable`` counts as that wait.
        """
        if self.peeked:
            peeked, self.peeked = self.peeked, b""
            return peeked
        loop = asyncio.get_running_loop()
        while True:
            if self._pending():  # already decrypted, so the socket would not become readable
                await asyncio.sleep(0)
            elif not self._is_readable:
                await self._wait(loop.add_reader, loop.remove_reader)
            self._is_readable = False
            with contextlib.suppress(BlockingIOError, InterruptedError, ssl.SSLWantReadError):
                return self._sock.recv(_RECEIVE_BYTES)

    async def wait_readable(self, seconds: float) -> bool:
        """Wait up to ``seconds`` for data; return whether there is any."""
        if self.peeked or self._pending():
            return True
        loop = asyncio.get_running_loop()
        until = min(self.deadline, clock() + seconds)
        while await _is_ready(self._sock, until, loop.add_reader, loop.remove_reader):
            if not self._expects_tickets:
                self._is_readable = True
                return True
            # TLS 1.3 session tickets make the socket readable too.
            with contextlib.suppress(BlockingIOError, ssl.SSLWantReadError):
                self.peeked = self._sock.recv(_RECEIVE_BYTES)
                self._expects_tickets = False
                return True
        return False

    async def _wait(self, register: _Subscribe, unregister: _Subscribe) -> None:
        until = min(self.deadline, clock() + self.stall_seconds)
        if not await _is_ready(self._sock, until, register, unregister):
            raise TimeoutError


async def _is_ready(
    sock: socket.socket,
    until: float,
    register: _Subscribe,
    unregister: _Subscribe,
) -> bool:
    """Wait for the readiness that ``register`` subscribes to; return False on timeout."""
    loop = asyncio.get_running_loop()
    ready: asyncio.Future[bool] = loop.create_future()
    descriptor = sock.fileno()
    register(descriptor, _set_result, ready, True)
    # Wait at least 1 ms, so that a socket that is already ready does not time out.
    timer = loop.call_later(max(0.001, until - clock()), _set_result, ready, False)
    try:
        return await ready
    finally:
        timer.cancel()
        unregister(descriptor)


def _set_result(future: asyncio.Future[Any], result: object) -> None:
    if not future.done():
        future.set_result(result)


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
            loop.call_soon_threadsafe(_set_result, resolved, None)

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
    loop = asyncio.get_running_loop()
    sock.setblocking(False)
    with contextlib.suppress(BlockingIOError, InterruptedError):
        sock.connect(address)
    if not await _is_ready(sock, clock() + seconds, loop.add_writer, loop.remove_writer):
        raise TimeoutError
    if code := sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
        raise OSError(code, os.strerror(code))
