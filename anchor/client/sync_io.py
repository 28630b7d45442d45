"""How the client for threads and greenlets waits: it blocks.

What the client decides is written once, as coroutines. Here nothing that they await ever suspends
them, so each runs to its end as any function does: see :func:`at_once`.
"""

from __future__ import annotations

import http.client
import time
from typing import TYPE_CHECKING, Any, Self, TypeVar

from anchor.client.connections import Answer, reason
from anchor.client.core.credentials import open_connection
from anchor.client.endpoints import host_and_port
from anchor.client.errors import Unreachable
from anchor.client.sockets import open_socket

if TYPE_CHECKING:
    import ssl
    from collections.abc import Callable, Coroutine, Mapping
    from types import TracebackType

    from anchor.client.connections import Request
    from anchor.client.core.credentials import Credentials
    from anchor.client.sockets import TimedSocket

T = TypeVar("T")

_PIECE_BYTES = 1 << 20
_SHORT = "it closed the connection in the middle"


def at_once(steps: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine that waits by blocking alone, and give what it returns."""
    try:
        steps.send(None)
    except StopIteration as end:
        return end.value  # type: ignore[no-any-return]  # it is what the coroutine returns
    steps.close()
    raise RuntimeError("this waits for an event loop, and there is none here")


class Connection(http.client.HTTPConnection):
    """An open connection. Every wait on it ends with ``timed.deadline``."""

    def __init__(self, endpoint: str, sock: TimedSocket, proof: Mapping[str, str]) -> None:
        super().__init__(*host_and_port(endpoint))
        self.endpoint = endpoint
        self.sock = self.timed = sock
        self._proof = proof  # who asks

    async def ask(self, request: Request, deadline: float) -> None:
        self.send_request(request, deadline)

    async def hears_within(self, seconds: float) -> bool:
        return self.timed.hears_within(seconds)

    async def answer(self, request: Request) -> tuple[Answer, bool]:
        response = self.getresponse()
        if request.is_endless and response.status == 200:
            return Answer(200, response.headers, b"", Download(self, response)), False
        if response.length is not None and response.length <= _PIECE_BYTES:  # as usual
            body = response.read()
        else:  # as much memory as really comes
            body = b"".join(iter(lambda: response.read(_PIECE_BYTES), b""))
        if response.length:  # closed before all that was announced
            raise http.client.IncompleteRead(body, response.length)
        return Answer(response.status, response.headers, body), not response.will_close

    def getresponse(self) -> http.client.HTTPResponse:
        """Wait for the head of an answer; one that breaks off in the middle is none."""
        response = super().getresponse()
        if self.timed.has_ended:  # while there was more to read of it
            raise http.client.IncompleteRead(b"")
        return response

    def send_request(self, request: Request, deadline: float) -> None:
        """Send a request; all that is done with the connection then ends with the deadline."""
        self.timed.deadline = deadline
        request = request.having(**self._proof)
        self.request(request.method, request.path, request.body, request.all_headers)

    def fileno(self) -> int:
        return self.timed.fileno()


def connect(endpoint: str, timeout: float, credentials: Credentials | None = None) -> Connection:
    """Connect to an endpoint; the timeout is for all that is done with it. Raises NotSent."""
    return at_once(connected(endpoint, timeout, credentials))


async def connected(
    endpoint: str, timeout: float, credentials: Credentials | None = None
) -> Connection:
    """Do the same, as a coroutine."""
    deadline = time.monotonic() + timeout
    host, port = host_and_port(endpoint)

    async def opened(context: ssl.SSLContext | None) -> TimedSocket:
        sock = await open_socket(host, port, deadline)
        if context is not None:
            sock.encrypt(context, host)
        return sock

    return Connection(endpoint, *await open_connection(endpoint, credentials, opened))


def sleeping(sleep: Callable[[float], None]) -> Callable[[float], Coroutine[Any, Any, None]]:
    """Make a coroutine function of one that sleeps."""

    async def slept(seconds: float) -> None:
        sleep(seconds)

    return slept


class Download:
    """The body of an answer. Each wait for more of it ends after ``timeout`` seconds."""

    def __init__(
        self, connection: Connection, response: http.client.HTTPResponse, timeout: float = 0.0
    ) -> None:
        self.endpoint = connection.endpoint
        self._connection = connection
        self._response = response
        self.timeout = timeout

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()

    def close(self) -> None:
        """Let go of it; not while another thread reads, which has to be ``cut`` off first."""
        self._response.close()
        self._connection.close()

    def cut(self) -> None:
        """End it under whoever reads."""
        self._connection.timed.cut()

    def read(self, size: int) -> bytes:
        """Give up to ``size`` bytes, none at the end; raises Unreachable if it breaks off."""
        try:
            self._connection.timed.deadline = time.monotonic() + self.timeout
            piece = self._response.read1(size)
        except TimeoutError:
            raise Unreachable(f"{self.endpoint} sends nothing more") from None
        except (OSError, http.client.HTTPException, ValueError) as error:
            raise Unreachable(f"{self.endpoint} broke off: {why_it_broke(error)}") from None
        if size and not piece and self._response.length:  # of those that were announced
            raise Unreachable(f"{self.endpoint} broke off: {_SHORT}")
        return piece

    async def more(self, seconds: float) -> bytes:
        """Read what comes. If it is interrupted, in a chunk perhaps, that was the end."""
        self.timeout = seconds
        try:
            return self.read(_PIECE_BYTES)
        except Unreachable:
            raise
        except BaseException:
            self.cut()  # a child process may have it too
            self.close()
            raise


def why_it_broke(error: Exception) -> str:
    """Say in a few words why an answer came to an end in the middle."""
    if isinstance(error, http.client.IncompleteRead):
        return _SHORT
    return reason(error)
