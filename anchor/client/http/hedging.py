"""Sends copies of a request whose connection is silent.

A connection that a load balancer or firewall dropped silently looks like a slow response. So the
client does not give up on a silent connection, but hedges: it also sends the request on a new
connection, if that is safe, and takes the first conclusive response.

The client sends no copy of a long poll or a membership change, and none to a node without a leader.
If a node refuses the copy of a write, that says nothing about the original. A write whose original
was dropped and whose copy was refused therefore ends in ``CommitUnknown``.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from anchor.client.clock import clock
from anchor.client.errors import ClientError
from anchor.client.http.connections import (
    STALL_FRACTION,
    Connection,
    ConnectionBroken,
    Request,
    Response,
    RetrySafety,
    io_errors,
)

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

MAX_HEDGES = 2
"""How many copies of a request are pending at once, in addition to the original."""

_POLL_SECONDS = 0.01


class Pool(Protocol):
    """What hedging needs of a ``ConnectionPool``."""

    async def take(self, endpoint: str, connect_timeout: float) -> Connection:
        """Return an idle or new connection. Raises NotSent."""

    def distrust(self, endpoint: str, since: float) -> None:
        """Close the idle connections without a response since then."""

    def record_slow_response(self, endpoint: str, seconds: float) -> None:
        """Record the latency of a connection that was suspected wrongly."""


class Hedging:
    """Waits for the response to a request and to its copies on other connections.

    An error speaks only for the copy that got it, since another copy of a write may still be
    applied. It is therefore returned only if every copy got the same error.
    """

    def __init__(
        self,
        pool: Pool,
        endpoint: str,
        request: Request,
        deadline: float,
        connect_timeout: float,
    ) -> None:
        self._pool = pool
        self._endpoint = endpoint
        self._request = request
        self._deadline = deadline
        self._connect_timeout = connect_timeout
        self._pending: list[Connection] = []
        self._errors: set[tuple[int, bytes] | None] = set()  # None: a copy got no response
        self._silent_copies = 0  # sent since the original was last the only pending request

    async def run(
        self,
        original: Connection,
        on_silence: Callable[[], Awaitable[bool]],
        sent_at: float,
        silence: float,
    ) -> tuple[Connection, Response, bool]:
        """Return a connection, its response, and whether to reuse it. The others are closed.

        ``original`` has carried the request, and then had no response for ``silence`` seconds.
        """
        self._pending = [original]
        hedge_at = clock()
        try:
            while self._pending:
                if clock() >= self._deadline:
                    raise TimeoutError
                if clock() >= hedge_at and original in self._pending:
                    self._pool.distrust(self._endpoint, clock() - silence / 2)
                    if await _needs_copy(original, on_silence):
                        await self._send_copy()
                    hedge_at = clock() + silence * _interval_factor(self._silent_copies)
                is_alone = self._pending == [original]
                seconds = max(_POLL_SECONDS, hedge_at - clock() if is_alone else 0.0)
                for connection in self._pending.copy():
                    if result := await self._receive(connection, original, seconds):
                        if connection is original:
                            self._pool.record_slow_response(self._endpoint, clock() - sent_at)
                        return connection, *result
            raise ConnectionBroken(f"{self._endpoint} gave no conclusive response")
        finally:
            for connection in self._pending:
                connection.close()

    async def _send_copy(self) -> None:
        """Send the request on another connection, and count the copy if that succeeds."""
        has_pending_copies = len(self._pending) > 1
        if not has_pending_copies:
            self._silent_copies = 0
        seconds = min(self._connect_timeout, self._deadline - clock())
        try:
            connection = await self._pool.take(self._endpoint, seconds)
        except ClientError:
            return
        self._pending.append(connection)
        if len(self._pending) > 1 + MAX_HEDGES:
            self._discard(self._pending[1], None)
        try:
            connection.limit_stalls(max(seconds, STALL_FRACTION * (self._deadline - clock())))
            await connection.write_request(self._request, self._deadline)
        except io_errors():
            self._discard(connection, None)
        else:
            self._silent_copies += 1

    async def _receive(
        self, connection: Connection, original: Connection, seconds: float
    ) -> tuple[Response, bool] | None:
        """Return the connection's response, if it arrives in time and is conclusive."""
        try:
            if not await connection.wait_readable(seconds):
                return None
            response, reusable = await connection.read_response(self._request)
        except io_errors():
            if connection is original:
                raise
            self._discard(connection, None)
            return None
        status, error = response.status, (response.status, response.body)
        if self._request.retry_safety is RetrySafety.SAFE:
            is_conclusive = connection is original or (status < 500 and status != 429)
        else:
            is_last = len(self._pending) == 1 and self._errors <= {error}
            is_conclusive = is_last or status < 300 or status == 412
        if not is_conclusive:
            self._discard(connection, error)
            return None
        self._pending.remove(connection)
        return response, reusable

    def _discard(self, connection: Connection, error: tuple[int, bytes] | None) -> None:
        self._pending.remove(connection)
        self._errors.add(error)
        connection.close()


def _interval_factor(silent_copies: int) -> float:
    """Return 1, 2, 3, 4, 8, 16 and so on, because each copy adds to the load of a slow node."""
    return max(silent_copies + 1, 2.0 ** (silent_copies - 1))


async def _needs_copy(original: Connection, on_silence: Callable[[], Awaitable[bool]]) -> bool:
    """Return or raise what ``on_silence`` does, unless the response has arrived meanwhile."""
    try:
        return await on_silence() and not await original.wait_readable(0)
    except ConnectionBroken:
        if await original.wait_readable(0):  # A busy node serves its established connections first.
            return False
        raise
