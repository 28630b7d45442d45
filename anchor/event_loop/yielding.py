"""Cooperative yielding, so that long work does not block the event loop.

``gevent.sleep(0)`` runs the ready greenlets, but polls the sockets only after about 50 such yields,
so a client would wait 250 ms during a long export. A real sleep polls every time. A sleep of 1 µs
has expired before the loop computes its poll timeout, and costs 7 µs; 10 µs would cost 1 ms.
"""

from __future__ import annotations

import math
import time
from collections import OrderedDict, deque
from functools import cache, partial
from importlib import import_module
from typing import TYPE_CHECKING, Any

import gevent
from gevent.event import Event
from gevent.hub import Waiter

from anchor.event_loop.request_trace import Queueing

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from types import ModuleType

YIELD_INTERVAL_SECONDS = 0.001  # the longest slice of a long task
MIN_SLICE_SECONDS = 0.0002
MAX_DEFERRAL_SECONDS = 0.001
RECENT_WRITE_SECONDS = 0.05  # slices are short for this long after a write
SLICE_SECONDS = 0.002
MIN_SLEEP_SECONDS = 1e-6


def yield_to_loop() -> None:
    """Yield to the event loop, and make it poll the sockets."""
    with Queueing():
        gevent.sleep(MIN_SLEEP_SECONDS)


@cache
def import_in_thread(name: str) -> ModuleType:
    """Return a module whose first import would stall the event loop. Call this on a greenlet.

    No callback of the hub may import the same modules: it cannot wait for the thread's import lock.
    """
    module: ModuleType = gevent.get_hub().threadpool.apply(import_module, (name,))
    return module


class FairLock:
    """A lock that is granted in FIFO order.

    A semaphore is not: the task that releases one takes it again before any waiter has run.
    """

    def __init__(self) -> None:
        self._queue: OrderedDict[Event, None] = OrderedDict()

    @property
    def tasks(self) -> int:
        """The number of tasks that hold the lock or wait for it."""
        return len(self._queue)

    def __enter__(self) -> None:
        turn = Event()
        self._queue[turn] = None
        try:
            if len(self._queue) > 1:
                with Queueing():
                    turn.wait()
        except BaseException:
            self._leave(turn)
            raise

    def __exit__(self, *_: object) -> None:
        self._leave(next(iter(self._queue)))

    def _leave(self, turn: Event) -> None:
        del self._queue[turn]
        if self._queue:
            next(iter(self._queue)).set()


_yield_turn, _idle_turn = FairLock(), FairLock()


def yield_fairly() -> None:
    """Yield, and resume in FIFO order with other long tasks, one per loop iteration.

    Otherwise 100 long tasks would each run between two polls, and delay all other requests.
    """
    with _yield_turn:
        yield_to_loop()


def waiting_tasks() -> int:
    """Return how many long tasks wait in ``Yielder.maybe_yield``."""
    return _idle_turn.tasks


def _await_idle_loop() -> None:
    """Yield until the loop is idle, for ``MAX_DEFERRAL_SECONDS`` at most."""
    loop: Any = gevent.get_hub().loop
    waiter: Waiter[None] = Waiter()
    # The lowest priority lets the idle watchers that start a round of writes run first.
    with loop.idle(priority=loop.MINPRI) as idle, loop.timer(MAX_DEFERRAL_SECONDS) as timer:
        idle.start(waiter.switch, None)
        timer.start(waiter.switch, None, update=True)
        try:
            waiter.get()
        finally:
            idle.stop()
            timer.stop()


_written_at = -math.inf


def note_write() -> None:
    """Record that the node has applied a write, which shortens the slices of long tasks."""
    global _written_at  # noqa: PLW0603 - the process has one event loop
    _written_at = time.monotonic()


class Yielder:
    """Makes one long task give way to short requests. Call ``maybe_yield`` after each of its steps.

    A write takes several loop iterations on each node, so it would wait for several slices if the
    task ran in each of them. The task therefore continues when the loop is idle, and while there
    are writes only for a short slice. If the loop stays busy, the slices grow, so that the task
    still gets a share of the time.
    """

    __slots__ = ("_yield_at",)

    def __init__(self) -> None:
        self._yield_at = time.perf_counter() + YIELD_INTERVAL_SECONDS

    def maybe_yield(self) -> bool:
        """Yield if the task has used up its slice; return whether it did."""
        if time.perf_counter() < self._yield_at:
            return False
        with Queueing(), _idle_turn:
            began = time.perf_counter()
            _await_idle_loop()
        waited_seconds = time.perf_counter() - began
        slice_seconds = YIELD_INTERVAL_SECONDS
        if time.monotonic() - _written_at <= RECENT_WRITE_SECONDS:
            slice_seconds = min(max(waited_seconds / 2, MIN_SLICE_SECONDS), slice_seconds)
        self._yield_at = time.perf_counter() + slice_seconds
        return True


def yielding[T](items: Iterable[T]) -> Iterator[T]:
    """Iterate as a long task, which lets other greenlets run between two items."""
    yielder = Yielder()
    for item in items:
        yield item
        yielder.maybe_yield()


class TimeSlice:
    """Limits the time that many short tasks together take between two polls of the sockets.

    A thousand greenlets that each send 64 KB block the loop as long as one that sends 64 MB. Steps
    run for ``SLICE_SECONDS`` per loop iteration, as many as fit, and the others wait in order.
    """

    def __init__(self) -> None:
        self._expires_at = 0.0
        self._queue: deque[Callable[[], None]] = deque()
        self._timer: Any = None

    @property
    def has_time(self) -> bool:
        """Whether another step may run now."""
        return time.perf_counter() < self._expires_at

    def call_later(self, step: Callable[[], None]) -> None:
        """Call ``step`` on the event loop in a later slice. It must not block."""
        self._queue.append(step)
        if self._timer is None:
            self._schedule()

    def wait(self) -> None:
        """Block the calling greenlet until a step may run."""
        if not self.has_time:
            self.take_turn()

    def take_turn(self) -> None:
        """Like ``wait``, but let the waiting steps run first, even if the slice has time."""
        if self._queue or not self.has_time:
            waiter: Waiter[None] = Waiter()
            self.call_later(partial(waiter.switch, None))
            with Queueing():
                waiter.get()

    def _schedule(self) -> None:
        self._timer = gevent.get_hub().loop.timer(MIN_SLEEP_SECONDS)
        self._timer.start(self._run)

    def _run(self) -> None:
        self._expires_at = time.perf_counter() + SLICE_SECONDS
        try:
            self._queue.popleft()()
            while self._queue and self.has_time:
                self._queue.popleft()()
        finally:
            self._timer.close()
            self._timer = None
            if self._queue:
                self._schedule()
