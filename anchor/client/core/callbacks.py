"""Checks and calls the application's callbacks, so that none is dropped in silence."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop


def check_callable(callback: object, name: str) -> None:
    """Raise TypeError unless an optional callback can be called."""
    if callback is not None and not callable(callback):
        raise TypeError(f"{name} must be a function or None, not {type(callback).__name__}")


def synchronous[**P](callback: Callable[P, object] | None) -> Callable[P, object] | None:
    """Return an optional callback for the blocking client, which runs a coroutine that it returns.

    The coroutine becomes a task of the event loop that runs now, because it may use that loop's
    objects. Without such a loop, it gets its own.
    """
    if not callable(callback):
        return callback
    loop = _running_loop()

    def call(*args: P.args, **kwargs: P.kwargs) -> None:
        if isinstance(result := callback(*args, **kwargs), Coroutine):
            import asyncio  # noqa: PLC0415 - slow to import, and most programs never get here

            if loop is not None and loop.is_running():
                loop.call_soon_threadsafe(loop.create_task, result)
            else:
                asyncio.run(result)

    return call


def _running_loop() -> AbstractEventLoop | None:
    try:
        loop: AbstractEventLoop = sys.modules["asyncio"].get_running_loop()
    except KeyError, AttributeError, RuntimeError:  # not imported yet, or not running
        return None
    return loop


def reject_async(*callbacks: object) -> None:
    """Raise TypeError for a coroutine function, where calls must finish in their order."""
    if any(map(inspect.iscoroutinefunction, callbacks)):
        raise TypeError("a callback must be a function; async def needs anchor.client.aio")


async def run_callback(callback: Callable[..., object] | None, *arguments: object) -> None:
    """Call an optional callback, and await its coroutine, but not a task that it has started."""
    if callback is not None and isinstance(result := callback(*arguments), Coroutine):
        await result
