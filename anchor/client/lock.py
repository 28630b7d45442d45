"""Locks and elections for the blocking client."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Any, Literal, Self

from anchor.client.core.callbacks import synchronous
from anchor.client.core.elections import leader_of
from anchor.client.core.held import Held
from anchor.client.http.arguments import to_bytes
from anchor.client.http.fork_safety import detect_fork, prepare_for_threads, reset_after_fork
from anchor.client.iterators import Leaders
from anchor.client.sync_io import run_sync

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.client.core.elections import Leader
    from anchor.client.core.lock_protocol import LockProtocol
    from anchor.client.core.operations import Operations


class Lock(Held):
    """A distributed lock, granted in arrival order.

    ``token`` is a fencing token that increases with each holder. Pass it to the guarded resource,
    which must reject tokens lower than one it has seen, because a paused holder may not know that
    it lost the lock. A running holder sees ``lost`` before another client can acquire the lock.
    A ``with`` block that has not noticed a loss ends with LockLost.

    The holders of a semaphore overlap, so their tokens only give their order of arrival. Guard
    their writes with ``condition``.
    """

    def __init__(
        self,
        holding: LockProtocol,
        wait: float | None,
        on_lost: Callable[[], object] | None,
        cancel: bool = False,  # noqa: FBT001, FBT002 - only the clients create locks
    ) -> None:
        if cancel:
            raise TypeError("cancel=True needs anchor.client.aio; test lock.lost, or pass on_lost")
        super().__init__(holding, wait, synchronous(on_lost))
        self.forked()
        reset_after_fork(self)

    def forked(self) -> None:
        """Reset in a forked child. The lock and its renewal thread stay with the parent."""
        self._released = threading.Event()

    def acquire(self) -> Literal[True]:
        """Wait for the lock and return True, or raise Locked if ``wait`` expires.

        It can also raise another ClientError.
        """
        prepare_for_threads()
        run_sync(self._protocol.acquire(self._wait))
        try:
            self._released = released = threading.Event()
            threading.Thread(target=self._renew, args=(released,), daemon=True, name="lock").start()
        except BaseException:  # too many threads, or a signal: the caller will not release it
            self.release()
            raise
        return True

    def release(self) -> None:
        """Release the lock. A loss is logged, but not raised."""
        self._leave(ends_normally=False)

    def _leave(self, *, ends_normally: bool) -> None:
        detect_fork()
        self._released.set()
        run_sync(self._release(ends_normally=ends_normally))

    def __enter__(self) -> Self:
        self.acquire()
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self._leave(ends_normally=kind is None)

    def _renew(self, released: threading.Event) -> None:
        async def is_released(seconds: float) -> bool:
            return released.wait(seconds)

        if run_sync(self._renew_until_lost(is_released)) and self._on_lost is not None:
            self._on_lost()


class Leadership(Lock):
    """The result of winning an election: a lock that is already held. ``with`` releases it."""

    def __enter__(self) -> Self:
        return self


class Election:
    """Elects one leader among the candidates that campaign for a name. It is that name's lock."""

    def __init__(self, asking: Operations[Any], name: str | bytes, ttl: float) -> None:
        self._operations = asking
        self._name = to_bytes(name, "name")
        self._ttl = ttl
        self._leadership: Leadership | None = None

    def campaign(
        self,
        value: str | bytes,
        *,
        wait: float | None = None,
        on_lost: Callable[[], object] | None = None,
        cancel: bool = False,
    ) -> Leadership:
        """Wait until elected. ``value`` identifies this candidate to the others.

        Check ``lost`` on the result while leading, and call its ``release``, or ``resign``, to step
        down. The other arguments are those of ``Client.lock``.
        """
        protocol = self._operations.lock_protocol(self._name, value, self._ttl)
        leadership = Leadership(protocol, wait, on_lost, cancel)
        leadership.acquire()
        self._leadership = leadership
        return leadership

    def resign(self) -> None:
        """Give up leadership; does nothing if this candidate is not the leader."""
        leadership, self._leadership = self._leadership, None
        if leadership is not None:
            leadership.release()

    def leader(self) -> Leader | None:
        """Return the current leader, or None if there is none."""
        return leader_of(run_sync(self._operations.lock_queue(self._name).first()))

    def observe(self) -> Leaders:
        """Return an iterator that yields the current leader, then each new one."""
        return Leaders(self._operations.observe_leader(self._name))
