"""Lets the asyncio client's context managers be used with and without ``await``."""

from __future__ import annotations

from collections.abc import Coroutine
from contextlib import AbstractAsyncContextManager
from typing import TYPE_CHECKING, Any, Self

if TYPE_CHECKING:
    from collections.abc import Generator


class AwaitsToSelf:
    """A context manager that ``await`` enters and returns, for ``async with await ...``.

    Entering it again after that must have no effect.
    """

    async def __aenter__(self) -> Self:
        return self

    def __await__(self) -> Generator[Any, None, Self]:
        return self.__aenter__().__await__()


class AsyncClosing(AwaitsToSelf):
    """Calls ``close`` at the end of its block."""

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        raise NotImplementedError


class ContextCoroutine[T: AbstractAsyncContextManager[Any, None]](Coroutine[Any, Any, T]):
    """A coroutine whose result is a context manager, which ``async with`` awaits and enters.

    It implements the whole coroutine protocol, because ``asyncio.create_task`` requires that.
    """

    def __init__(self, coroutine: Coroutine[Any, Any, T]) -> None:
        self._coroutine = coroutine

    def __getattr__(self, name: str) -> object:
        """Expose the coroutine's name and state, which asyncio and AnyIO read from a task."""
        if name.startswith("cr_") or name in {"__name__", "__qualname__"}:
            return getattr(self._coroutine, name)
        raise AttributeError(f"a coroutine has no attribute {name!r}; await it first")

    def __await__(self) -> Generator[Any, None, T]:
        return self._coroutine.__await__()

    def send(self, value: object) -> object:
        return self._coroutine.send(value)

    def throw(self, *exception: Any) -> object:  # noqa: ANN401 - both forms of generator.throw
        return self._coroutine.throw(*exception)

    def close(self) -> None:
        self._coroutine.close()

    async def __aenter__(self) -> T:
        self._context = await self._coroutine
        await self._context.__aenter__()
        return self._context

    async def __aexit__(self, *exception: Any) -> None:  # noqa: ANN401, PYI036 - passed on
        await self._context.__aexit__(*exception)
