"""The configuration of the asyncio client."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import logging
import math
from typing import TYPE_CHECKING, Any, Self

from anchor.client.config.follower import Callbacks, updaters
from anchor.client.config.guard import Guard
from anchor.client.config.mirror import ConfigView, Mirror
from anchor.client.core.awaitable import AsyncClosing
from anchor.client.errors import ClientError
from anchor.client.http.fork_safety import detect_fork, reset_after_fork

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

    from anchor.client.config.layers import Prefixes
    from anchor.client.config.snapshot import ConfigSnapshot, ConfigUpdate
    from anchor.client.core.operations import Operations


LOOP_ENDED = (
    "its event loop has ended or canceled its tasks; open it in a loop that keeps running, or use "
    "the blocking anchor.client.Client"
)

_log = logging.getLogger("anchor.client")


class TaskRuntime:
    """See :class:`anchor.client.config.mirror.Runtime`."""

    def __init__(self) -> None:
        self._is_stopped = False
        self.is_forked = False
        self._changed = asyncio.Event()
        self._tasks: list[asyncio.Task[None]] = []
        reset_after_fork(self)

    def forked(self) -> None:
        self.is_forked = True

    @property
    def has_lost_loop(self) -> bool:
        """Whether the first task was canceled, or its loop was closed, without ``stop``."""
        if self._is_stopped or not self._tasks:
            return False
        return self._tasks[0].cancelled() or self._tasks[0].get_loop().is_closed()

    def start(self, name: str, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        self._tasks.append(task := asyncio.create_task(work, name=name))
        return task

    async def stop(self) -> None:
        """Cancel the tasks, except the calling one, and wait for them."""
        self._is_stopped = True
        alive = (task for task in self._tasks if not (task.done() or task.get_loop().is_closed()))
        others = [task for task in alive if task is not asyncio.current_task()]
        for task in others:
            task.cancel()
        if others:
            await asyncio.wait(others)

    def notify(self) -> None:
        with contextlib.suppress(RuntimeError):  # The loop of the waiting tasks was closed.
            self._changed.set()
        self._changed.clear()

    async def wait_until(self, condition: Callable[[], object], seconds: float) -> bool:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(None if seconds == math.inf else seconds):
                while not condition():
                    await self._changed.wait()
        return bool(condition())

    async def pause(self) -> None:
        await asyncio.sleep(0)

    async def run_blocking[T](self, work: Callable[[], T]) -> T:
        return await asyncio.to_thread(work)

    async def call[T](self, callback: Callable[[T], object], argument: T) -> BaseException | None:
        failure = None
        try:
            if inspect.isawaitable(result := callback(argument)):
                await result
        except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001 - the caller logs it
            failure = error
        # The callback may have closed the configuration, or swallowed this task's cancellation.
        if self._is_stopped or ((task := asyncio.current_task()) and task.cancelling()):
            raise asyncio.CancelledError
        return failure


class Config[K: (str, bytes), V = Any](ConfigView[K, V], AsyncClosing):
    """See :class:`anchor.client.Config`. Load it with ``async with`` or ``await``.

    Callbacks run in the event loop, and may be coroutine functions. It cannot be used after a fork.
    If it is read after its loop has ended, it sets ``error`` and logs one warning.
    """

    def __init__(
        self,
        operations: Operations[Any],
        prefix: Prefixes[K],
        on_change: Callable[[ConfigUpdate[K, V]], object] | None,
        on_error: Callable[[ClientError], object] | None,
        guard: Guard[K] | None = None,
    ) -> None:
        super().__init__(operations)
        guard = guard or Guard(prefix)
        self._callbacks: Callbacks[K] = Callbacks(on_change, on_error)
        self._runtime = TaskRuntime()
        self._mirror: Mirror[K] = Mirror(guard.layers, self._runtime, has_checks=guard.has_checks)
        self._guard: Guard[K] = guard
        self._loading = asyncio.Lock()
        self._loop_error: ClientError | None = None

    async def __aenter__(self) -> Self:
        mirror = self._mirror
        async with self._loading:
            if not mirror.visible.revision:
                await self._guard.load(self._operations, mirror)
                if not mirror.is_closed:
                    self._start()
        return self

    async def wait_for(
        self, revision: int | None = None, *, timeout: float | None = None
    ) -> ConfigSnapshot[K, V]:
        """See :meth:`anchor.client.Config.wait_for`."""
        if self._current_mirror().error and self._loop_error:
            raise self._loop_error.with_traceback(None)
        return await self._wait_for(revision, timeout)

    async def close(self) -> None:
        """Stop the updates, and cancel a running callback. The last values remain readable."""
        detect_fork()
        if self._runtime.is_forked:  # the tasks and their sockets belong to the parent
            return
        self._mirror.is_closed = True
        self._runtime.notify()
        await self._runtime.stop()
        if reporter := self._guard.reporter:
            await reporter.close(self._operations)

    def _start(self) -> None:
        mirror, operations = self._mirror, self._guard.reader(self._operations)
        self._callbacks.start_at(mirror.visible)
        for name, work in updaters(operations, mirror):
            self._runtime.start(name, work())
        self._runtime.start("config-callbacks", self._callbacks.run(mirror))
        if self._guard.has_checks:
            self._runtime.start("config-guard", self._guard.run(operations, mirror))
        if reporter := self._guard.reporter:
            self._runtime.start("config-reporter", reporter.run(operations, mirror))

    def _current_mirror(self) -> Mirror[K]:
        detect_fork()
        if not self._mirror.visible.revision:
            raise RuntimeError("the configuration is not loaded; use `async with` or `await` first")
        if self._runtime.is_forked:
            raise RuntimeError(
                "an asyncio configuration is not updated after a fork; open it in the child process"
            )
        # Only a reader notices this, so a program that exits without ``close`` gets no warning.
        if self._loop_error is None and self._runtime.has_lost_loop:
            self._mirror.error = self._loop_error = ClientError(
                f"the configuration {self._mirror.prefix!r} is no longer updated: {LOOP_ENDED}"
            )
            _log.warning("%s", self._loop_error)
        return self._mirror
