"""Checks and calls the application's callbacks, so that none is dropped in silence."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Coroutine
from typing import ParamSpec

P = ParamSpec("P")

_NEEDS_ASYNCIO = "a callback must be a function; async def needs anchor.client.aio"


def check_callable(callback: object, name: str) -> None:
    """Raise TypeError unless an optional callback can be called."""
    if callback is not None and not callable(callback):
        raise TypeError(f"{name} must be a function or None, not {type(callback).__name__}")


def synchronous(callback: Callable[P, object] | None) -> Callable[P, object] | None:
    """Return an optional callback for the blocking client, which cannot run a coroutine.

    Raises TypeError for a coroutine function. A lambda or a decorator can hide one, so the result
    raises TypeError if the callback returns a coroutine.
    """
    if not callable(callback):
        return callback
    reject_async(callback, type(callback).__call__)

    def call(*args: P.args, **kwargs: P.kwargs) -> None:
        if isinstance(result := callback(*args, **kwargs), Coroutine):
            result.close()
            raise TypeError(_NEEDS_ASYNCIO)

    return call


def reject_async(*callbacks: object) -> None:
    """Raise TypeError for a coroutine function, which a thread would never await."""
    if any(map(inspect.iscoroutinefunction, callbacks)):
        raise TypeError(_NEEDS_ASYNCIO)


async def run_callback(callback: Callable[..., object] | None, *arguments: object) -> None:
    """Call an optional callback, and await its coroutine, but not a task that it has started."""
    if callback is not None and isinstance(result := callback(*arguments), Coroutine):
        await result
