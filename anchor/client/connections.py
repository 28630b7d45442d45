"""Connections kept open, and one exchange over one of them.

The question that matters for a write is whether its bytes may have left. So an exchange fails in
two ways: :class:`NotSent`, when no connection could be had, and :class:`Broken`, when anything
went wrong after that.

How to wait is left to the :class:`Connection`: there is one that blocks, in
:mod:`anchor.client.sync_io`, and one for asyncio, in :mod:`anchor.client.aio.connection`.
"""

from __future__ import annotations

import contextlib
import enum
import http.client
import re
import select
import ssl
import threading
import time
from dataclasses import field
from typing import TYPE_CHECKING, Protocol

from anchor.client.core.fork_safety import tell_in_child
from anchor.frozen import frozen
from anchor.settings import HTTP_PORT_OFFSET

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator, Mapping

IDLE_SECONDS_MAX = 30.0
"""A connection idle for longer is not reused: the other side may be about to close it."""

IDLE_PER_ENDPOINT_MAX = 16

SILENCE_SECONDS = 1.0
"""A node that has not answered by then waits for something, or is not at work at all."""

_REFUSAL = re.compile("ALERT_.*(CERTIFICATE|UNKNOWN_CA)")


class ExchangeError(Exception):
    """No answer came."""


class NotSent(ExchangeError):  # noqa: N818 - says what happened
    """No connection could be had: the request certainly never left."""


class Broken(ExchangeError):  # noqa: N818 - says what happened
    """The connection failed, or took too long, once the request may have left."""


class NotHTTP(Broken):
    """What came back is no HTTP at all."""


@frozen
class Answer:
    """What an endpoint said."""

    status: int
    headers: http.client.HTTPMessage
    body: bytes
    rest: Stream | None = None
    """Where more of it comes, if it was to be endless."""


class Resending(enum.Enum):
    """What it means to send a request a second time."""

    HARMLESS = "it changes nothing, or nothing that matters"
    RECOGNIZED = "the cluster knows it by its number or key, and does it once"
    UNSAFE = "it may be done twice, and undo what somebody else did meanwhile"


@frozen
class Request:
    """One request; ``path`` is already percent-encoded."""

    method: str
    path: str
    body: bytes | None = None
    headers: Mapping[str, str] = field(default_factory=dict)
    is_endless: bool = False  # then a good answer is left open after its head

    @property
    def resending(self) -> Resending:
        """What it means to send this a second time."""
        if self.method in {"GET", "HEAD"} or self.path.startswith("/sessions"):
            return Resending.HARMLESS
        if self.headers.keys() & {"X-Session", "Idempotency-Key"}:
            return Resending.RECOGNIZED
        return Resending.UNSAFE

    @property
    def all_headers(self) -> dict[str, str]:
        """The headers to send, but for those that follow from the connection and the body."""
        headers = {"Connection": "keep-alive", **self.headers}
        if self.body is not None:
            headers.setdefault("Content-Type", "application/octet-stream")
        return headers

    def having(self, **headers: str) -> Request:
        """Return the same with these headers too; an underscore stands for a dash."""
        if not headers:
            return self
        more = {name.replace("_", "-"): value for name, value in headers.items()}
        whole = {**self.headers, **more}
        return Request(self.method, self.path, self.body, whole, self.is_endless)


class Stream(Protocol):
    """The body of an answer that has no end.

    A call of ``more`` that is interrupted loses nothing: the next one goes on from there, or says
    that this was the end.
    """

    endpoint: str

    async def more(self, seconds: float) -> bytes:
        """Wait so long for a piece, empty at the end; raises Unreachable if it breaks off."""

    def cut(self) -> None:
        """End it under whoever reads."""

    def close(self) -> None:
        """Let go of it; not while somebody reads."""


class Connection(Protocol):
    """An open connection, used for one exchange at a time.

    What waits ends with the deadline of ``ask``, by a TimeoutError. Other failures are an OSError,
    an HTTPException or a ValueError.
    """

    async def ask(self, request: Request, deadline: float) -> None:
        """Send a request; the deadline is on the monotonic clock."""

    async def hears_within(self, seconds: float) -> bool:
        """Wait for the beginning of an answer, but not for longer than this."""

    async def answer(self, request: Request) -> tuple[Answer, bool]:
        """Wait for the answer; and whether the connection can be used again."""

    def fileno(self) -> int:
        """Give the descriptor of the socket."""

    def close(self) -> None:
        """Close it."""


class Connections:
    """Idle connections by endpoint; safe to share between threads, and to take into a fork.

    ``connect`` makes one to an endpoint within so many seconds, or raises NotSent.
    """

    def __init__(
        self,
        connect: Callable[[str, float], Awaitable[Connection]],
        idle_max: int = IDLE_PER_ENDPOINT_MAX,
    ) -> None:
        self._connect = connect
        self._idle_max = idle_max
        self._closed = False
        self.forked()
        tell_in_child(self)

    def forked(self) -> None:
        """Leave the connections to the parent, whose they are."""
        self._lock = threading.Lock()
        self._idle: dict[str, list[tuple[float, Connection]]] = {}

    async def exchange(
        self,
        endpoint: str,
        request: Request,
        timeout: float,
        connect_timeout: float,
        when_silent: Callable[[], Awaitable[None]] | None = None,
    ) -> Answer:
        """Send a request to one endpoint and wait for its answer, at most ``timeout`` seconds.

        After a second of silence ``when_silent`` is asked, and may raise Broken to wait no longer.

        Raises:
            NotSent, Broken, NotHTTP: there is no answer.

        """
        deadline = time.monotonic() + timeout
        connection = self._reuse(endpoint)
        if connection is None:
            connection = await self._connect(endpoint, min(timeout, connect_timeout))
        try:
            await connection.ask(request, deadline)
            if when_silent is not None and not await connection.hears_within(SILENCE_SECONDS):
                await when_silent()
            answer, reusable = await connection.answer(request)
        except Broken:
            connection.close()
            raise
        except TimeoutError:
            connection.close()
            raise Broken(f"{endpoint} did not answer in time") from None
        except (OSError, http.client.HTTPException, ValueError) as error:
            connection.close()
            raise _failure(endpoint, error) from None
        except BaseException:
            connection.close()
            raise
        if reusable and answer.status != 401:  # or it would bring the same token again
            self._keep(endpoint, connection)
        elif answer.rest is None:
            connection.close()
        return answer

    def close(self) -> None:
        """Close what is idle; connections in use are closed when their exchange ends."""
        with self._lock:
            self._closed = True
            idle = [connection for kept in self._idle.values() for _, connection in kept]
            self._idle.clear()
        for connection in idle:
            connection.close()

    def _reuse(self, endpoint: str) -> Connection | None:
        """Return a connection that still looks alive: the freshest first."""
        while True:
            with self._lock:
                kept = self._idle.get(endpoint)
                if not kept:
                    return None
                since, connection = kept.pop()
            if time.monotonic() - since < IDLE_SECONDS_MAX and not _has_ended(connection):
                return connection
            connection.close()

    def _keep(self, endpoint: str, connection: Connection) -> None:
        with self._lock:
            kept = self._idle.setdefault(endpoint, [])
            if not self._closed and len(kept) < self._idle_max:
                kept.append((time.monotonic(), connection))
                return
        connection.close()


@contextlib.contextmanager
def connecting(endpoint: str) -> Iterator[None]:
    """Say with NotSent why no connection could be had."""
    try:
        yield
    except TimeoutError:
        raise NotSent(f"{endpoint} did not answer in time") from None
    except (OSError, UnicodeError) as error:
        raise NotSent(f"{endpoint}: {reason(error)}") from None


def _has_ended(connection: Connection) -> bool:
    """Whether an idle connection has something to read: its end, or what nobody asked for."""
    with contextlib.suppress(OSError, ValueError):
        poll = select.poll()
        poll.register(connection, select.POLLIN)
        return bool(poll.poll(0))
    return True


def _failure(endpoint: str, error: Exception) -> ExchangeError:
    usual = f"is that its --port? HTTP is usually {HTTP_PORT_OFFSET} higher"
    if _is_refusal(error):  # which TLS 1.3 tells late, and before anything is done
        if "REQUIRED" in str(error):
            return NotSent(f"{endpoint} wants a node's certificate; {usual}")
        return NotSent(f"{endpoint} does not take this client's certificate")
    if _is_garbage(error):
        return NotHTTP(f"{endpoint} does not speak HTTP; {usual}")
    return Broken(f"{endpoint} broke off: {reason(error)}")


def _is_refusal(error: Exception) -> bool:
    """Whether the other side ended the handshake for what this one has shown."""
    return isinstance(error, ssl.SSLError) and bool(_REFUSAL.search(error.reason or ""))


def _is_garbage(error: Exception) -> bool:
    """Whether what came is not even the first line of an answer."""
    return isinstance(error, http.client.BadStatusLine) and not isinstance(
        error, http.client.RemoteDisconnected
    )


def reason(error: Exception) -> str:
    """Say in a few words what went wrong on a connection."""
    if isinstance(error, http.client.RemoteDisconnected):
        return "it closed the connection without an answer"
    if isinstance(error, ssl.SSLError) and "EOF" in str(error):  # the class varies with Python
        return "it closed the connection without ending TLS"
    if isinstance(error, ssl.SSLError) and error.reason:
        return error.reason.replace("_", " ").lower()
    if isinstance(error, OSError) and error.strerror:
        return error.strerror[:1].lower() + error.strerror[1:]
    return str(error) or type(error).__name__
