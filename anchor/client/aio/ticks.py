"""The asynchronous iterator over ticks."""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Self

from anchor.client.core.awaitable import AwaitsToSelf

if TYPE_CHECKING:
    from datetime import datetime

    from anchor.client.ticks.protocol import Tick, TickProtocol


class Ticks(AwaitsToSelf):
    """Yields the scheduled times that this process claims, until it is closed.

    If a wait is canceled during a claim, the next wait finds out whether the claim succeeded.
    """

    def __init__(self, protocol: TickProtocol) -> None:
        self._protocol = protocol
        self._waiting = asyncio.Lock()
        self._closed = asyncio.Event()

    @property
    def next_time(self) -> datetime:
        """The first scheduled time after now, whichever process will get it."""
        return self._protocol.next_time

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Tick:
        async with self._waiting:
            tick = await self._protocol.next(self._pause)
        if tick is None:
            raise StopAsyncIteration
        return tick

    async def close(self) -> None:
        """End the iteration, from any task. A claim in flight completes."""
        self._protocol.is_closed = True
        self._closed.set()

    async def _pause(self, seconds: float) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._closed.wait()
