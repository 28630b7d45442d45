"""The connection pool, which sends one request to one endpoint.

If the response does not start in time, :mod:`anchor.client.http.hedging` takes over.
"""

from __future__ import annotations

import contextlib
import math
import threading
from typing import TYPE_CHECKING

from anchor.client.clock import clock
from anchor.client.http.connections import (
    STALL_FRACTION,
    Connection,
    ConnectionBroken,
    NotSent,
    Request,
    Response,
    exchange_error,
    io_errors,
    is_readable,
)
from anchor.client.http.endpoints import host_and_port
from anchor.client.http.fork_safety import detect_fork, reset_after_fork
from anchor.client.http.hedging import Hedging
from anchor.client.http.resolver import name_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable


MAX_IDLE_SECONDS = 30.0
"""A connection that was idle longer is not reused, because the server may be closing it."""

MAX_IDLE_PER_ENDPOINT = 16

SILENCE_SECONDS = 1.0
"""After this long without a response, the client checks that the node is alive."""

# A short timeout, as for the renewal of a lock, shortens that wait to this fraction of it.
SILENCE_FRACTION = 0.25
MIN_SILENCE_SECONDS = 0.1

LEADER_CHECK_SECONDS = (0.5, 0.75)
"""After this long without a response from the leader, the client checks whether it was replaced."""

SLOW_MEMORY_SECONDS = 10.0
"""How long hedging starts later after a response that was merely slow, to spare a busy node."""

_UPLOAD_BYTES_PER_SECOND = 1 << 20  # A large request gets more time before it is sent again.


class ConnectionPool:
    """A pool of idle connections by endpoint. It is thread-safe and fork-safe.

    ``connect(endpoint, timeout)`` opens a new connection or raises NotSent.
    """

    def __init__(
        self,
        connect: Callable[[str, float], Awaitable[Connection]],
        max_idle: int = MAX_IDLE_PER_ENDPOINT,
    ) -> None:
        self._connect = connect
        self._max_idle = max_idle
        self._slow: dict[str, tuple[float, float]] = {}  # a response's time and latency
        self.is_closed = False
        self.forked()
        reset_after_fork(self)

    def forked(self) -> None:
        """Drop the connections, which belong to the parent process."""
        self._lock = threading.Lock()
        self._idle: dict[str, list[tuple[float, Connection]]] = {}

    async def exchange(  # noqa: PLR0913, PLR0917 - two timeouts and two callbacks
        self,
        endpoint: str,
        request: Request,
        timeout: float,
        connect_timeout: float,
        on_silence: Callable[[], Awaitable[bool]] | None = None,
        is_replaced: Callable[[], Awaitable[bool]] | None = None,
    ) -> Response:
        """Send a request to one endpoint and wait up to ``timeout`` seconds for the response.

        While there is no response, ``on_silence`` is called at intervals. It returns whether to
        hedge, or raises ConnectionBroken to give up. Before that, ``is_replaced`` can end the wait
        for a leader. Raises NotSent, ConnectionBroken or NotHTTP.
        """
        deadline = clock() + timeout
        connection = self._reuse(endpoint)
        if connection is None:
            connection = await self._connect(endpoint, min(timeout, connect_timeout))
        sent_at = clock()
        try:
            if on_silence is None:
                await connection.write_request(request, deadline)
                response, reusable = await connection.read_response(request)
            else:
                left_seconds = deadline - sent_at
                connection.limit_stalls(max(SILENCE_SECONDS, STALL_FRACTION * left_seconds))
                await connection.write_request(request, deadline)
                silence = self.silence_seconds(endpoint, request, left_seconds)
                if await self._responds_within(endpoint, connection, silence, is_replaced):
                    response, reusable = await connection.read_response(request)
                else:
                    connect_timeout = min(connect_timeout, 2 * SILENCE_SECONDS)
                    hedging = Hedging(self, endpoint, request, deadline, connect_timeout)
                    connection, response, reusable = await hedging.run(
                        connection, on_silence, sent_at, silence
                    )
        except ConnectionBroken:
            connection.close()
            raise
        except TimeoutError:
            connection.close()
            self.distrust(endpoint, (sent_at + clock()) / 2)
            raise ConnectionBroken(f"{endpoint} did not respond in time") from None
        except io_errors() as error:
            connection.close()
            name_of(*host_and_port(endpoint)).keep_recent()
            raise exchange_error(endpoint, error) from None
        except BaseException:
            connection.close()
            raise
        self._finish(endpoint, connection, response, reusable=reusable)
        return response

    async def _responds_within(
        self,
        endpoint: str,
        connection: Connection,
        seconds: float,
        is_replaced: Callable[[], Awaitable[bool]] | None,
    ) -> bool:
        """Wait for the response to start. Raises ConnectionBroken if the leader was replaced."""
        if is_replaced is None:
            return await connection.wait_readable(seconds)
        began = clock()
        for check_seconds in LEADER_CHECK_SECONDS:
            if check_seconds >= seconds:
                break
            if await connection.wait_readable(max(0.0, began + check_seconds - clock())):
                return True
            if await is_replaced() and not await connection.wait_readable(0):
                self.distrust(endpoint, clock())
                raise ConnectionBroken(f"{endpoint} does not respond")
        return await connection.wait_readable(max(0.0, began + seconds - clock()))

    def _finish(
        self, endpoint: str, connection: Connection, response: Response, *, reusable: bool
    ) -> None:
        connection.limit_stalls(math.inf)
        if response.status == 401:
            response.rejected_token = connection.token
            self._close_idle()  # New connections read the token again.
            connection.close()
        elif reusable:
            self._return_to_pool(endpoint, connection)
        elif response.stream is None:
            connection.close()

    def record_slow_response(self, endpoint: str, seconds: float) -> None:
        """Record the latency of a connection that was suspected wrongly."""
        self._slow[endpoint] = clock(), seconds

    def silence_seconds(self, endpoint: str, request: Request, timeout: float) -> float:
        """Return how long to wait for a response before suspecting the connection."""
        seconds = SILENCE_SECONDS + len(request.body or b"") / _UPLOAD_BYTES_PER_SECOND
        if (slow := self._slow.get(endpoint)) and clock() < slow[0] + SLOW_MEMORY_SECONDS:
            seconds = max(seconds, 1.5 * slow[1])
        return min(seconds, max(MIN_SILENCE_SECONDS, SILENCE_FRACTION * timeout))

    def distrust(self, endpoint: str, since: float) -> None:
        """Close the idle connections without a response since then: they may be dropped too."""
        with self._lock:
            pooled = self._idle.get(endpoint, [])
            self._idle[endpoint] = [each for each in pooled if each[0] > since]
        for used_at, connection in pooled:
            if used_at <= since:
                connection.close()
        name_of(*host_and_port(endpoint)).keep_recent()  # Replacing them must not wait for DNS.

    async def take(self, endpoint: str, connect_timeout: float) -> Connection:
        """Return an idle or new connection, which the caller must close. Raises NotSent."""
        return self._reuse(endpoint) or await self._connect(endpoint, connect_timeout)

    def close(self) -> None:
        """Close the idle connections. Those in use are closed when their exchange ends."""
        self.is_closed = True
        self._close_idle()

    def _close_idle(self) -> None:
        detect_fork()
        with self._lock:
            idle = [connection for pooled in self._idle.values() for _, connection in pooled]
            self._idle.clear()
        for connection in idle:
            connection.close()

    def disable(self, reason: str) -> None:
        """Close the pool, and fail every later exchange with NotSent."""

        async def refuse(endpoint: str, _timeout: float) -> Connection:
            raise NotSent(f"{endpoint}: {reason}")

        self._connect = refuse
        self.close()

    def _reuse(self, endpoint: str) -> Connection | None:
        """Return the most recently used idle connection that is still open, if any."""
        detect_fork()
        while True:
            with self._lock:
                pooled = self._idle.get(endpoint, [])
                for index in reversed(range(len(pooled))):
                    if not pooled[index][1].is_bound_to_another_thread():
                        break
                else:
                    return None
                since, connection = pooled.pop(index)
            if clock() - since < MAX_IDLE_SECONDS and not _is_stale(connection):
                return connection
            connection.close()

    def _return_to_pool(self, endpoint: str, connection: Connection) -> None:
        with self._lock:
            pooled = self._idle.setdefault(endpoint, [])
            pooled.append((clock(), connection))
            if not self.is_closed and len(pooled) <= self._max_idle:
                return
            _, oldest = pooled.pop(0)  # It may belong to a thread that has ended.
        oldest.close()


def _is_stale(connection: Connection) -> bool:
    """Return whether an idle connection has an outdated token, EOF or unexpected data."""
    if connection.token is not None and connection.token.is_outdated:
        return True
    with contextlib.suppress(OSError, ValueError):
        return is_readable(connection.fileno(), 0)
    return True
