"""Background tasks, and cleanup that survives its caller's cancellation.

asyncio cancels a task once, so a ``finally`` block can still send a request. AnyIO, on which
FastAPI runs, cancels every ``await`` until the task has left its cancel scope. Either can also
strike during the cleanup itself. A cleanup that sends requests therefore needs its own task.
"""

from __future__ import annotations

import asyncio
import sys
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine

CANCELED_WAIT_SECONDS = 1.0
"""How long a task that AnyIO has canceled waits for its cleanup."""

_running: set[asyncio.Task[None]] = set()  # An event loop has only weak references to its tasks.


def start_task(work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
    """Start a task that runs to its end even if the caller drops it."""
    task = asyncio.create_task(work)
    _running.add(task)
    task.add_done_callback(_running.discard)
    return task


async def shielded(cleanup: Callable[[], Awaitable[object]]) -> None:
    """Run a cleanup, which continues in the background if the caller is canceled.

    The cleanup must have a time limit, and must be safe to repeat.
    """
    caller, task = asyncio.current_task(), start_task(_complete(cleanup))
    if caller and caller.cancelling() and (anyio := sys.modules.get("anyio")):
        # The statement after the cancel scope should find the lock released, as with asyncio.
        with anyio.CancelScope(shield=True):
            await asyncio.wait([task], timeout=CANCELED_WAIT_SECONDS)
    await asyncio.shield(task)


async def _complete(cleanup: Callable[[], Awaitable[object]]) -> None:
    try:
        await cleanup()
    except asyncio.CancelledError:  # As ``asyncio.run`` ends, it cancels each task and awaits it.
        await cleanup()
        raise
