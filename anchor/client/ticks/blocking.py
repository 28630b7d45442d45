"""The blocking iterator over ticks."""

from __future__ import annotations

import contextlib
import threading
from typing import TYPE_CHECKING, Self

from anchor.client.core.fork_safety import reset_after_fork
from anchor.client.sync_io import run_sync

if TYPE_CHECKING:
    from datetime import datetime

    from anchor.client.ticks.protocol import Tick, TickProtocol


class Ticks:
    """Yields the scheduled times that this process claims, until it is closed.

    It claims a time only while a caller waits for the next tick, and has no background thread.
    """

    def __init__(self, protocol: TickProtocol) -> None:
        self._protocol = protocol
        self.forked()
        reset_after_fork(self)

    def forked(self) -> None:
        """Replace the locks, which a thread of the parent process may hold."""
        self._waiting = threading.Lock()
        # Released by ``close``. Setting an Event from a signal handler could deadlock.
        self._open = threading.Lock()
        self._open.acquire()

    @property
    def next_time(self) -> datetime:
        """The first scheduled time after now, whichever process will get it."""
        return self._protocol.next_time

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Tick:
        with self._waiting:
            tick = run_sync(self._protocol.next(self._pause))
        if tick is None:
            raise StopIteration
        return tick

    def close(self) -> None:
        """End the iteration, from any thread or a signal handler. A claim in flight completes."""
        self._protocol.is_closed = True
        with contextlib.suppress(RuntimeError):  # already closed
            self._open.release()

    async def _pause(self, seconds: float) -> None:
        self._open.acquire(timeout=seconds)
