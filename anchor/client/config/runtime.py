"""What the coroutines of a configuration need from threads or from asyncio."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable

T = TypeVar("T")

STEP_KEYS = 1000
"""A loop over keys calls ``Runtime.pause`` after this many."""


class Runtime(Protocol):
    """Waiting and waking. Closing a configuration ends each wait with a BaseException."""

    def notify(self) -> None:
        """Make all calls of ``wait_until`` check their conditions."""

    async def wait_until(self, condition: Callable[[], object], seconds: float) -> bool:
        """Wait up to ``seconds``, which may be infinite; return whether the condition is true."""

    async def pause(self) -> None:
        """Let other tasks or greenlets run."""

    async def call(self, callback: Callable[[T], object], argument: T) -> BaseException | None:
        """Run an application's callback to its end, and return its exception, if any."""


async def sleep(runtime: Runtime, seconds: float) -> None:
    """Wait for this long, unless the configuration is closed."""
    await runtime.wait_until(lambda: False, seconds)
