"""The client for tasks: each of its calls is awaited."""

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
"""More would not be done sooner: each takes a connection, and each write a session."""


class Client(Asking[Watch]):
    """Talks to a cluster through any of its nodes. See the package for what it promises.

    ``endpoints`` are HTTP addresses, ``"host1:8001,host2:8001"`` or an iterable of them.
    ``timeout`` is for a whole call, in seconds; while no endpoint accepts a connection it gives up
    after ``patience`` seconds already. ``sessions=False`` is for a program that writes once and
    ends: no session is opened, or left behind. ``sleep`` can be replaced by tests.

    ``ca`` names the file of the authority that vouches for nodes, ``token`` or ``token_file`` say
    who asks, and so do ``cert`` and ``key``. See :mod:`anchor.client.core.credentials` for what holds
    without them.
    """

    def __init__(  # noqa: PLR0913 - what a client can be told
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
        """Give a lock, for ``async with`` or ``acquire``; see the other client."""
        return Lock(self.holding(name, value, ttl), wait, on_lost)

    def election(self, name: str | bytes, *, ttl: float = LOCK_TTL_SECONDS) -> Election:
        """Give an election; see the other client."""
        return Election(self, name, ttl)


def taking_turns(settle: Settle) -> Settle:
    """Let so many requests be settled at once: first come, first served, within their time."""
    of: asyncio.AbstractEventLoop | None = None
    turns = asyncio.Semaphore(CALLS_AT_ONCE)

    async def settled(request: Request, span: Span) -> Answer:
        nonlocal of, turns
        if of is not (loop := asyncio.get_running_loop()):  # a semaphore is of one loop
            of, turns = loop, asyncio.Semaphore(CALLS_AT_ONCE)
        free = turns
        try:
            async with asyncio.timeout(span.left if free.locked() else None):
                await free.acquire()
        except TimeoutError:
            others = f"{CALLS_AT_ONCE} other calls of this client were under way"
            raise Unreachable(f"there was no turn in time: {others}") from None
        try:
            return await settle(request, span)
        finally:
            free.release()

    return settled
