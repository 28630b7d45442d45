"""The registrations and service views of the asyncio client."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
from functools import partial
from typing import TYPE_CHECKING, Any, Literal, Self

from anchor.client.config.aio import LOOP_ENDED, Config, TaskRuntime
from anchor.client.config.mirror import sleep
from anchor.client.core.awaitable import AsyncClosing, AwaitsToSelf
from anchor.client.discovery.floor_view import BaseFloorService
from anchor.client.discovery.handles import CLOSED, BaseRegistration, BaseService, exit_reason
from anchor.client.discovery.manager import WAIT_SECONDS, RegistrationManager
from anchor.client.errors import ClientError
from anchor.client.http.fork_safety import call_after_fork, detect_fork

if TYPE_CHECKING:
    from anchor.client.config.snapshot import ConfigUpdate
    from anchor.client.core.operations import Operations

_managers: set[_TaskManager] = set()  # also keeps their tasks alive
call_after_fork(_managers.clear)


class _TaskManager(RegistrationManager):
    runtime: TaskRuntime

    def __init__(self, operations: Operations[Any], ttl_seconds: float) -> None:
        runtime = TaskRuntime()
        caller = operations.caller_through(None, partial(sleep, runtime))
        super().__init__(caller, runtime, ttl_seconds)
        self.owner, self.ttl_seconds = (operations, asyncio.get_running_loop()), ttl_seconds
        runtime.start("registration-manager", self._keep()).add_done_callback(self._retire)
        runtime.start("registration-callbacks", self.report())
        _managers.add(self)

    async def stop(self) -> None:
        self.is_ended = True
        await self.runtime.stop()

    async def _keep(self) -> None:
        try:
            await self.keep()
        except asyncio.CancelledError:  # by ``stop``, or with all tasks as ``asyncio.run`` ends
            self.release_all("the event loop ended")
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(WAIT_SECONDS):
                    await self.keep()
            raise

    def _retire(self, _task: object) -> None:
        self.is_ended = True
        self.runtime.notify()
        _managers.discard(self)


def _managers_of(operations: Operations[Any]) -> list[_TaskManager]:
    detect_fork()
    loop = asyncio.get_running_loop()
    return [each for each in list(_managers) if each.owner == (operations, loop)]


class Registration(BaseRegistration, AwaitsToSelf):
    """See :class:`anchor.client.Registration`. Start it with ``async with`` or ``await``.

    Use it only in its event loop. ``on_error`` may be a coroutine function.
    """

    _manager: _TaskManager | None
    _is_closed = False

    @property
    def error(self) -> ClientError | None:
        """See :attr:`anchor.client.Registration.error`. The end of the event loop sets it too."""
        if self._manager and self._manager.runtime.has_lost_loop and not self._is_closed:
            return ClientError(f"the registration of {self.key} has stopped: {LOOP_ENDED}")
        return super().error

    def _bind(self, operations: Operations[Any]) -> Self:
        self._operations = operations
        return self

    async def __aenter__(self) -> Self:
        if self._manager is None:
            managers = _managers_of(self._operations)
            usable = (m for m in managers if m.ttl_seconds == self._ttl_seconds and not m.is_ended)
            self._manager = next(usable, None) or _TaskManager(self._operations, self._ttl_seconds)
            self._manager.add(self._state)
            try:
                await self._first_attempt()
            except asyncio.CancelledError as error:  # the caller will not close it
                self._release(exit_reason(type(error)))
                raise
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: object, *_: object) -> None:
        self._note_exit(error)
        await self.close(exit_reason(kind))

    async def wait_registered(self, timeout: float | None = None) -> Literal[True]:
        """See :meth:`anchor.client.Registration.wait_registered`."""
        await self._wait_registered(timeout)
        return True

    async def close(self, reason: str = CLOSED) -> None:
        """See :meth:`anchor.client.Registration.close`. Canceling it does not stop the removal."""
        detect_fork()
        self._is_closed = True
        if (manager := self._manager) is not None and not manager.is_ended:
            await self._close(reason)
            if manager.is_ended:
                await manager.stop()  # type: ignore[unreachable]


async def close_registrations(operations: Operations[Any], reason: str) -> None:
    """Close the registrations of a client. A key that remains will expire."""
    managers = _managers_of(operations)
    deadline = asyncio.get_running_loop().time() + WAIT_SECONDS
    for manager in managers:
        manager.release_all(reason)
    for manager in managers:
        await manager.wait_until_ended(deadline - asyncio.get_running_loop().time())
        await manager.stop()


class Service(BaseService[Config[bytes]], AsyncClosing):
    """See :class:`anchor.client.Service`. Load it with ``async with`` or ``await``.

    Callbacks run in the event loop, and may be coroutine functions. It cannot be used after a fork.
    """

    async def __aenter__(self) -> Self:
        await self._config
        return self

    async def close(self) -> None:
        """Stop the updates. The last instances remain readable."""
        await self._config.close()


class FloorService(BaseFloorService[Config[bytes]], Service):
    """A ``Service`` with ``min_healthy``."""

    def __init__(self, *arguments: Any) -> None:  # noqa: ANN401 - those of the base class
        super().__init__(*arguments)
        self._loading = asyncio.Lock()

    async def __aenter__(self) -> Self:
        async with self._loading, contextlib.AsyncExitStack() as on_failure:
            if self._listing is None:
                await self._config
                on_failure.push_async_callback(self.close)
                await self._start()
                on_failure.pop_all()
        return self

    async def close(self) -> None:
        async with contextlib.AsyncExitStack() as stack:  # A cancellation must skip none.
            for mirror in self._mirrors.values():
                stack.push_async_callback(mirror.close)
            await super().close()

    async def _add_mirror(self, prefix: bytes, mirror: Config[bytes]) -> None:
        self._mirrors[prefix] = await mirror
        if self._is_closed:  # ``close`` may have missed it.
            await mirror.close()

    async def _report(self, update: ConfigUpdate[bytes] | None, other: bytes | None = None) -> None:
        async with self._loading:
            if inspect.isawaitable(result := await self._refresh(update, other)):
                await result
