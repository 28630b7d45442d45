"""Locks and elections for the asyncio client."""

from __future__ import annotations

import asyncio
import heapq
import logging
import math
from contextlib import ExitStack, asynccontextmanager, suppress
from typing import TYPE_CHECKING, Any, Literal, Self
from weakref import WeakValueDictionary

from anchor.client.aio.iterators import Leaders
from anchor.client.aio.tasks import shielded, start_task
from anchor.client.clock import clock
from anchor.client.core.awaitable import ContextCoroutine
from anchor.client.core.callbacks import run_callback
from anchor.client.core.elections import leader_of
from anchor.client.core.held import Held
from anchor.client.http.arguments import to_bytes

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Generator
    from types import TracebackType

    from anchor.client.core.elections import Leader
    from anchor.client.core.lock_protocol import LockProtocol
    from anchor.client.core.operations import Operations


MAX_JOINING = 32
"""So many tasks of an event loop join a cluster's lock queues at a time, and so many open a stream.

Thousands at once, as after a failover, would saturate the loop and the node, so that their requests
and the keep-alives time out.
"""

_MAX_SLOT_SECONDS = 1.0  # then the next task starts, so that an outage does not stop all others


class _Slots:
    """A semaphore in which a task keeps its position if it returns with the same ``since``."""

    def __init__(self) -> None:
        self._free = MAX_JOINING
        self._waiting: list[tuple[float, int, asyncio.Future[None]]] = []  # a heap

    async def acquire(self, since: float) -> None:
        """Wait for a slot, behind the tasks that began to wait before ``since``."""
        if self._free:
            self._free -= 1
            return
        granted = asyncio.get_running_loop().create_future()
        heapq.heappush(self._waiting, (since, id(granted), granted))
        try:
            await granted
        except asyncio.CancelledError:
            if not granted.cancelled():
                self.release()
            raise

    def release(self) -> None:
        while self._waiting:
            if not (granted := heapq.heappop(self._waiting)[2]).cancelled():
                granted.set_result(None)
                return
        self._free += 1


_slots: WeakValueDictionary[object, _Slots] = WeakValueDictionary()


@asynccontextmanager
async def _pace(kind: object, since: float, deadline: float) -> AsyncIterator[bool]:
    loop = asyncio.get_running_loop()
    slots = _slots.setdefault((id(loop), kind), _Slots())
    with ExitStack() as slot:
        has_slot = False
        with suppress(TimeoutError):
            async with asyncio.timeout(None if deadline == math.inf else deadline - clock()):
                await slots.acquire(since)
                slot.callback(slots.release)
                has_slot = True
        slot.callback(loop.call_later(_MAX_SLOT_SECONDS, slot.close).cancel)
        yield has_slot


class Lock(Held):
    """See :class:`anchor.client.Lock`. ``await`` acquires it and returns it.

    ``on_lost`` runs in the event loop, and may be a coroutine function. ``release`` neither cancels
    it nor waits for it.
    """

    def __init__(
        self,
        holding: LockProtocol,
        wait: float | None,
        on_lost: Callable[[], object] | None,
        cancel: bool = False,  # noqa: FBT001, FBT002 - only the clients create locks
    ) -> None:
        super().__init__(holding, wait, on_lost)
        self._keepalive_task: asyncio.Task[None] | None = None
        self._is_awaited = False  # acquired by ``await``, so ``async with`` takes it over
        self._cancels = cancel
        self._scope: asyncio.Timeout | None = None  # of the block that a loss cancels

    def __await__(self) -> Generator[Any, None, Self]:
        return self._acquire_for_await().__await__()

    async def _acquire_for_await(self) -> Self:
        if self._is_awaited:
            await self._acquire()  # raises: two callers must not count as one holder
        await self._take()
        self._is_awaited = True
        return self

    async def acquire(self) -> Literal[True]:
        """Wait for the lock and return True, or raise Locked if ``wait`` expires.

        It can also raise another ClientError.
        """
        if self._cancels:
            raise RuntimeError("cancel=True needs a block to cancel; use async with, not acquire()")
        await self._acquire()
        return True

    async def _acquire(self) -> None:
        await self._protocol.acquire(self._wait, _pace, shielded)
        self._keepalive_task = start_task(self._keep_alive())

    async def _take(self) -> None:
        if not self._is_awaited:
            await self._acquire()
        self._is_awaited = False

    async def release(self) -> None:
        """Release the lock. Canceling this call does not stop the release."""
        await self._leave(ends_normally=False)

    async def _leave(self, *, ends_normally: bool) -> None:
        self._is_awaited = False
        task, self._keepalive_task = self._keepalive_task, None
        try:
            if task is not None:
                task.cancel()
                await asyncio.wait([task])
        except BaseException:
            await self._protocol.release()
            raise
        await self._release(ends_normally=ends_normally)

    async def __aenter__(self) -> Self:
        await self._take()
        if self._cancels:
            is_lost = self._keepalive_task is None  # between ``await`` and the block
            self._scope = await asyncio.timeout(0 if is_lost else None).__aenter__()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        scope, self._scope = self._scope, None
        try:
            if scope is not None:
                await scope.__aexit__(kind, error, traceback)
        except TimeoutError:  # The loss has canceled the block, and nothing else has.
            raise self._protocol.describe_loss() from error
        finally:
            await self._leave(ends_normally=kind is None)

    async def _keep_alive(self) -> None:
        async def is_released(seconds: float) -> bool:
            await asyncio.sleep(seconds)  # release() cancels this task
            return False

        await self._renew_until_lost(is_released)
        self._keepalive_task = None  # ``release`` must not cancel the callback, which may call it.
        if self._scope is not None and not self._scope.expired():
            self._scope.reschedule(0)
        try:
            await run_callback(self._on_lost)
        except Exception:
            logging.getLogger("anchor.client").exception("the on_lost callback of a lock failed")


class Leadership(Lock):
    """See :class:`anchor.client.lock.Leadership`."""

    async def _take(self) -> None:
        """Do nothing: the campaign has acquired it."""


class Election:
    """See :class:`anchor.client.Election`."""

    def __init__(self, asking: Operations[Any], name: str | bytes, ttl: float) -> None:
        self._operations = asking
        self._name = to_bytes(name, "name")
        self._ttl = ttl
        self._leadership: Leadership | None = None

    def __await__(self) -> Generator[Any, None, Self]:
        """Return the election at once. Only ``campaign`` waits."""
        yield from ()
        return self

    def campaign(
        self,
        value: str | bytes,
        *,
        wait: float | None = None,
        on_lost: Callable[[], object] | None = None,
        cancel: bool = False,
    ) -> ContextCoroutine[Leadership]:
        """Wait until elected, with ``await`` or ``async with``, which resigns at its end.

        ``value`` identifies this candidate to the others.
        """
        protocol = self._operations.lock_protocol(self._name, value, self._ttl)
        return ContextCoroutine(self._win(Leadership(protocol, wait, on_lost, cancel)))

    async def _win(self, leadership: Leadership) -> Leadership:
        await leadership._acquire()  # noqa: SLF001 - the block follows
        self._leadership = leadership
        return leadership

    async def resign(self) -> None:
        """Give up leadership; does nothing if this candidate is not the leader."""
        leadership, self._leadership = self._leadership, None
        if leadership is not None:
            await leadership.release()

    async def leader(self) -> Leader | None:
        """Return the current leader, or None if there is none."""
        return leader_of(await self._operations.lock_queue(self._name).first())

    def observe(self) -> Leaders:
        """Return an iterator that yields the current leader, then each new one."""
        return Leaders(self._operations.observe_leader(self._name))
