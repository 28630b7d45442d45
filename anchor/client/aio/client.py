"""The asyncio ``Client``."""

from __future__ import annotations

import asyncio
import math
from functools import partial
from typing import TYPE_CHECKING, Self

from anchor.client.aio.connection import connect
from anchor.client.aio.lock import Election, Lock
from anchor.client.aio.watch import Watch
from anchor.client.connections import Connections
from anchor.client.core.credentials import find_credentials
from anchor.client.core.lock_protocol import TTL_SECONDS as LOCK_TTL_SECONDS
from anchor.client.core.operations import TIMEOUT_SECONDS, Asking
from anchor.client.endpoints import parse_endpoints
from anchor.client.errors import Unreachable

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable
    from types import TracebackType

    from anchor.client.connections import Answer, Request
    from anchor.client.core.credentials import StrPath
    from anchor.client.core.operations import Settle
    from anchor.client.core.retry import Span

CALLS_AT_ONCE = 100
"""More calls would not finish sooner: each needs a connection, and each write a session."""


class Client(Asking[Watch]):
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
        given = {"ca": ca, "cert": cert, "key": key, "token": token, "token_file": token_file}
        named, credentials = find_credentials(parse_endpoints(endpoints), given)
        super().__init__(
            named,
            timeout=timeout,
            patience=patience,
            sessions=sessions,
            sleep=sleep,
            connections=Connections(partial(connect, credentials=credentials), CALLS_AT_ONCE),
            credentials=credentials,
            watch_of=Watch,
        )
        self._settle = taking_turns(self._settle)
        self._settle_write = taking_turns(self._settle_write)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self.close()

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

    def election(self, name: str | bytes, *, ttl: float = LOCK_TTL_SECONDS) -> Election:
        """Return an election; see ``anchor.client.Client.election``."""
        return Election(self, name, ttl)


def taking_turns(settle: Settle) -> Settle:
    """Wrap ``send`` so that excess calls wait in FIFO order, within their own deadlines."""
    of: asyncio.AbstractEventLoop | None = None
    turns = asyncio.Semaphore(CALLS_AT_ONCE)

    async def settled(request: Request, span: Span) -> Answer:
        nonlocal of, turns
        if of is not (loop := asyncio.get_running_loop()):  # a semaphore is bound to one loop
            of, turns = loop, asyncio.Semaphore(CALLS_AT_ONCE)
        free = turns
        try:
            async with asyncio.timeout(span.left if free.locked() else None):
                await free.acquire()
        except TimeoutError:
            others = f"{CALLS_AT_ONCE} other calls of this client were in flight"
            raise Unreachable(f"timed out before sending the request: {others}") from None
        try:
            return await settle(request, span)
        finally:
            free.release()

    return settled
