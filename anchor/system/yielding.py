"""Cooperative yielding, so that long work does not block the event loop.

``gevent.sleep(0)`` runs the ready greenlets, but polls the sockets only after about 50 such yields,
so a client would wait 250 ms during a long export. A real sleep polls every time. A sleep of 1 µs
has expired before the loop computes its poll timeout, and costs 7 µs; 10 µs would cost 1 ms.
"""

from __future__ import annotations

import math
import time
from collections import deque
from functools import partial
from resource import RUSAGE_SELF, getrusage
from typing import TYPE_CHECKING, Any

import gevent
from gevent.event import Event
from gevent.hub import Waiter
from gevent.lock import BoundedSemaphore

from anchor.system.request_trace import Queueing

if TYPE_CHECKING:
    from collections.abc import Callable

YIELD_INTERVAL_SECONDS = 0.001  # the longest slice of a long task
MIN_SLICE_SECONDS = 0.0002
MAX_DEFERRAL_SECONDS = 0.001
PAUSE_SECONDS, PAUSE_INTERVAL_SECONDS = 0.001, 0.001
CONTENTION_SECONDS = 0.05
_MIN_PREEMPTIONS = 4
SLICE_SECONDS = 0.002
MIN_SLEEP_SECONDS = 1e-6


def yield_to_loop() -> None:
    """Yield to the event loop, and make it poll the sockets."""
    with Queueing():
        gevent.sleep(MIN_SLEEP_SECONDS)


class Slots(BoundedSemaphore):
    """A semaphore for client requests. The wait for it counts as their queueing."""

    def __enter__(self) -> None:
        with Queueing():
            self.acquire()


class FairLock:
    """A lock that is granted in FIFO order.

    A semaphore is not: the task that releases one takes it again before any waiter has run.
    """

    def __init__(self) -> None:
        self._queue: deque[Event] = deque()

    def __enter__(self) -> None:
        turn = Event()
        self._queue.append(turn)
        try:
            if self._queue[0] is not turn:
                with Queueing():
                    turn.wait()
        except BaseException:
            self._leave(turn)
            raise

    def __exit__(self, *_: object) -> None:
        self._leave(self._queue[0])

    def _leave(self, turn: Event) -> None:
        self._queue.remove(turn)
        if self._queue:
            self._queue[0].set()


_yield_turn, _idle_turn = FairLock(), FairLock()


def yield_fairly() -> None:
    """Yield, and resume in FIFO order with other long tasks, one per loop iteration.

    Otherwise 100 long tasks would each run between two polls, and delay all other requests.
    """
    with _yield_turn:
        yield_to_loop()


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


class Contention:
    """Detects that long reads compete with writes for a machine whose CPUs are all busy.

    The kernel then makes a process that never sleeps wait for milliseconds at a time, and a write
    has to pass through several such processes.
    """

    def __init__(self) -> None:
        self._written_at = self._preempted_at = -math.inf
        self._preemptions = 0

    def note_write(self) -> None:
        """Record that the node has applied a write."""
        self._written_at = time.monotonic()

    def has_recent_write(self) -> bool:
        """Return whether the node has recently applied a write."""
        return time.monotonic() - self._written_at <= CONTENTION_SECONDS

    def is_present(self) -> bool:
        """Return whether the node has recently both applied a write and been preempted."""
        if not self.has_recent_write():
            return False
        now, preemptions = time.monotonic(), getrusage(RUSAGE_SELF).ru_nivcsw
        if preemptions - self._preemptions >= _MIN_PREEMPTIONS:
            self._preemptions, self._preempted_at = preemptions, now
        return now - self._preempted_at <= CONTENTION_SECONDS


contention = Contention()


class Yielder:
    """Makes one long task give way to short requests. Call ``maybe_yield`` after each of its steps.

    A write takes several loop iterations on each node, so it would wait for several slices if the
    task ran in each of them. The task therefore continues when the loop is idle, and while there
    are writes only for a short slice. If the loop stays busy, the slices grow, so that the task
    still gets a share of the time.

    A task that ``is_read`` also sleeps between its slices while there is ``Contention``, but not
    again within ``PAUSE_INTERVAL_SECONDS``, so that writes cannot starve it.
    """

    __slots__ = ("_pause_at", "_yield_at")

    def __init__(self, *, is_read: bool = False) -> None:
        self._pause_at = 0.0 if is_read else math.inf
        self._yield_at = time.perf_counter() + YIELD_INTERVAL_SECONDS

    def maybe_yield(self) -> bool:
        """Yield if the task has used up its slice; return whether it did."""
        if time.perf_counter() < self._yield_at:
            return False
        with Queueing(), _idle_turn:
            began = time.perf_counter()
            if began >= self._pause_at and contention.is_present():
                gevent.sleep(PAUSE_SECONDS)
                self._pause_at = time.perf_counter() + PAUSE_INTERVAL_SECONDS
            _await_idle_loop()
        waited_seconds = time.perf_counter() - began
        slice_seconds = YIELD_INTERVAL_SECONDS
        if contention.has_recent_write():
            slice_seconds = min(max(waited_seconds / 2, MIN_SLICE_SECONDS), slice_seconds)
        self._yield_at = time.perf_counter() + slice_seconds
        return True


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
