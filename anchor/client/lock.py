"""Locks and elections for threads and greenlets."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Any, Self

from anchor.client.core.elections import leader_of
from anchor.client.core.fork_safety import tell_in_child
from anchor.client.core.lock_protocol import Held
from anchor.client.sync_io import at_once
from anchor.client.watch import Leaders

if TYPE_CHECKING:
    from collections.abc import Callable
    from types import TracebackType

    from anchor.client.core.elections import Leader
    from anchor.client.core.lock_protocol import Holding
    from anchor.client.core.operations import Asking


class Lock(Held):
    """A lock of the cluster: one holder at a time, first come, first served.

    ``token`` is higher for each new holder. Send it along to whatever the lock guards, which has to
    refuse a lower one than it has seen: a holder that was paused may not know that it holds nothing
    any more. As far as a program can know, ``lost`` tells, before anybody else has the lock.
    """

    def __init__(
        self, holding: Holding, wait: float | None, on_lost: Callable[[], None] | None
    ) -> None:
        super().__init__(holding, wait, on_lost)
        self.forked()
        tell_in_child(self)

    def forked(self) -> None:
        """Leave the lock to the parent: the thread that keeps it is there."""
        self._released = threading.Event()

    def acquire(self) -> None:
        """Wait until it is ours; raises Locked when the time to wait is up, or a ClientError."""
        at_once(self._holding.acquire(self._wait))
        try:
            self._released = released = threading.Event()
            threading.Thread(target=self._keep, args=(released,), daemon=True, name="lock").start()
        except BaseException:  # too many threads, or a signal: nobody would ever release it
            self.release()
            raise

    def release(self) -> None:
        """Let the next one have it."""
        self._released.set()
        at_once(self._holding.release())

    def __enter__(self) -> Self:
        self.acquire()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.release()

    def _keep(self, released: threading.Event) -> None:
        async def is_released(seconds: float) -> bool:
            return released.wait(seconds)

        if not at_once(self._holding.keep(is_released)) and self._on_lost is not None:
            self._on_lost()


class Leadership(Lock):
    """What whoever won an election has: a lock that is held already, to be released by ``with``."""

    def __enter__(self) -> Self:
        return self


class Election:
    """One leader at a time among those who campaign under a name; it is a lock with that name."""

    def __init__(self, asking: Asking[Any], name: str | bytes, ttl: float) -> None:
        self._asking = asking
        self._name = name
        self._ttl = ttl
        self._leadership: Leadership | None = None

    def campaign(
        self,
        value: str | bytes,
        *,
        wait: float | None = None,
        on_lost: Callable[[], None] | None = None,
    ) -> Leadership:
        """Wait until this program leads; ``value`` tells the others who that is.

        Look at ``lost`` of what it returns while you lead; ``release`` it, or ``resign``, to let
        another one lead. The arguments are those of ``Client.lock``.
        """
        leadership = Leadership(self._asking.holding(self._name, value, self._ttl), wait, on_lost)
        leadership.acquire()
        self._leadership = leadership
        return leadership

    def resign(self) -> None:
        """Lead no longer; fine for who does not."""
        leadership, self._leadership = self._leadership, None
        if leadership is not None:
            leadership.release()

    def leader(self) -> Leader | None:
        """Ask who leads; None if nobody does."""
        return leader_of(at_once(self._asking.lines_of(self._name).first()))

    def observe(self) -> Leaders:
        """Follow who leads: an iterator that begins with who does now."""
        return Leaders(self._asking.succession(self._name))
