"""The asyncio ``Client``."""

from __future__ import annotations

import asyncio
import math
from functools import partial
from typing import TYPE_CHECKING, Self

from anchor.client.aio.connection import connect
from anchor.client.aio.history import History
from anchor.client.aio.items import Items
from anchor.client.aio.lock import Election, Lock
from anchor.client.aio.ticks import Ticks
from anchor.client.aio.watch import Watch
from anchor.client.config.aio import Config
from anchor.client.connections import ConnectionPool
from anchor.client.core.credentials import find_credentials
from anchor.client.core.lock_protocol import TTL_SECONDS as LOCK_TTL_SECONDS
from anchor.client.core.operations import TIMEOUT_SECONDS, Operations
from anchor.client.endpoints import parse_endpoints
from anchor.client.errors import Unreachable
from anchor.client.history.queries import diff_reader, log_reader, selection
from anchor.client.ticks.protocol import GRACE_SECONDS, TickProtocol
from anchor.client.ticks.schedule import make_schedule

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable
    from datetime import timedelta, tzinfo

    from anchor.client.config.snapshot import ConfigUpdate, K
    from anchor.client.connections import Request, Response
    from anchor.client.core.credentials import StrPath
    from anchor.client.core.operations import Send
    from anchor.client.core.retry import TimeBudget
    from anchor.client.errors import ClientError
    from anchor.client.history.changes import Difference, HistoryChange
    from anchor.client.history.points import PointLike

MAX_CONCURRENT_CALLS = 100
"""More calls would not finish sooner: each needs a connection, and each write a session."""


class Client(Operations[Watch]):
    """An asyncio client for a cluster. See :class:`anchor.client.Client` for the arguments."""

    def __init__(  # noqa: PLR0913 - the client's options
        self,
        endpoints: str | Iterable[str],
        *,
        timeout: float = TIMEOUT_SECONDS,
        patience: float = math.inf,
        sessions: bool = True,
        sleep: Callable[[float], Awaitable[None]] = asyncio.sleep,
        ca: StrPath | None = None,
        cert: StrPath | None = None,
        key: StrPath | None = None,
        token: str | None = None,
        token_file: StrPath | None = None,
    ) -> None:
        options = {"ca": ca, "cert": cert, "key": key, "token": token, "token_file": token_file}
        resolved, credentials = find_credentials(parse_endpoints(endpoints), options)
        pool = ConnectionPool(partial(connect, credentials=credentials), MAX_CONCURRENT_CALLS)
        super().__init__(
            resolved,
            timeout=timeout,
            patience=patience,
            sessions=sessions,
            sleep=sleep,
            connections=pool,
            credentials=credentials,
            make_watch=Watch,
        )
        self._send = limit_concurrency(self._send)
        self._send_write = limit_concurrency(self._send_write)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def items(
        self,
        prefix: str | bytes = b"",
        *,
        consistency: str | None = None,
        revision: int | None = None,
        at: PointLike | None = None,
        timeout: float | None = None,
    ) -> Items:
        """Return an iterator for ``async for``; see ``anchor.client.Client.items``."""
        return Items(self.item_reader(prefix, revision, consistency, timeout, at))

    def log(  # noqa: PLR0913 - the query's options
        self,
        prefix: str | bytes = b"",
        *,
        key: str | bytes | None = None,
        since: PointLike | None = None,
        until: PointLike | None = None,
        limit: int | None = None,
        values: bool = False,
        readable: bool = False,
        consistency: str | None = None,
        timeout: float | None = None,
    ) -> History[HistoryChange]:
        """Return an iterator for ``async for``; see ``anchor.client.Client.log``."""
        call, keys = (
            self.page_reads(consistency, timeout),
            selection(prefix, key, readable=readable),
        )
        return History(log_reader(call, keys, since, until, limit, values=values))

    def diff(  # noqa: PLR0913 - the query's options
        self,
        prefix: str | bytes = b"",
        *,
        key: str | bytes | None = None,
        from_: PointLike,
        to: PointLike | None = None,
        readable: bool = False,
        consistency: str | None = None,
        timeout: float | None = None,
    ) -> History[Difference]:
        """Return an iterator for ``async for``; see ``anchor.client.Client.diff``."""
        call, keys = (
            self.page_reads(consistency, timeout),
            selection(prefix, key, readable=readable),
        )
        return History(diff_reader(call, keys, from_, to))

    def lock(
        self,
        name: str | bytes,
        *,
        wait: float | None = None,
        ttl: float = LOCK_TTL_SECONDS,
        value: str | bytes | None = None,
        on_lost: Callable[[], None] | None = None,
    ) -> Lock:
        """Return a lock for ``async with`` or ``acquire``; see ``anchor.client.Client.lock``."""
        return Lock(self.holding(name, value, ttl), wait, on_lost)

    def semaphore(  # noqa: PLR0913 - the lock's options
        self,
        name: str | bytes,
        limit: int,
        *,
        wait: float | None = None,
        ttl: float = LOCK_TTL_SECONDS,
        value: str | bytes | None = None,
        on_lost: Callable[[], None] | None = None,
    ) -> Lock:
        """Return a lock for up to ``limit`` holders; see ``anchor.client.Client.semaphore``."""
        return Lock(self.holding(name, value, ttl, limit), wait, on_lost)

    def config(
        self,
        prefix: K,
        *,
        on_change: Callable[[ConfigUpdate[K]], object] | None = None,
        on_error: Callable[[ClientError], object] | None = None,
    ) -> Config[K]:
        """Return a mapping for ``async with`` or ``await``; see ``anchor.client.Client.config``."""
        return Config(self, prefix, on_change, on_error)

    def election(self, name: str | bytes, *, ttl: float = LOCK_TTL_SECONDS) -> Election:
        """Return an election; see ``anchor.client.Client.election``."""
        return Election(self, name, ttl)

    def ticks(
        self,
        name: str | bytes,
        every: float | timedelta | None = None,
        *,
        cron: str | None = None,
        timezone: str | tzinfo | None = None,
        grace: float | timedelta = GRACE_SECONDS,
    ) -> Ticks:
        """Return scheduled times for ``async for``; see ``anchor.client.Client.ticks``."""
        return Ticks(TickProtocol(self, name, make_schedule(every, cron, timezone), grace))


def limit_concurrency(send: Send) -> Send:
    """Wrap ``send`` so that excess calls wait in FIFO order, within their own deadlines."""
    bound_loop: asyncio.AbstractEventLoop | None = None
    slots = asyncio.Semaphore(MAX_CONCURRENT_CALLS)

    async def send_limited(request: Request, budget: TimeBudget) -> Response:
        nonlocal bound_loop, slots
        loop = asyncio.get_running_loop()
        if bound_loop is not loop:  # a semaphore is bound to one loop
            bound_loop, slots = loop, asyncio.Semaphore(MAX_CONCURRENT_CALLS)
        semaphore = slots
        try:
            async with asyncio.timeout(budget.remaining if semaphore.locked() else None):
                await semaphore.acquire()
        except TimeoutError:
            cause = f"{MAX_CONCURRENT_CALLS} other calls of this client were in flight"
            raise Unreachable(f"timed out before sending the request: {cause}") from None
        try:
            return await send(request, budget)
        finally:
            semaphore.release()

    return send_limited
