"""Lightweight synchronization between greenlets: a signal, a timer and a one-shot waiter.

gevent's Event and AsyncResult do more than is needed and cost several times as much. Everything
here runs on the event loop's thread, so nothing needs a lock.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from gevent import get_hub, getcurrent

if TYPE_CHECKING:
    from collections.abc import Callable

    from greenlet import greenlet


class Signal:
    """An auto-resetting event for a single waiting greenlet."""

    __slots__ = ("_is_set", "_parked")

    def __init__(self) -> None:
        self._is_set = False
        self._parked: greenlet | None = None

    def set(self) -> None:
        """Wake the waiting greenlet soon. The caller continues without switching."""
        if self._is_set:
            return
        self._is_set = True
        if self._parked is not None:
            get_hub().loop.run_callback(self._resume)

    def wait(self) -> None:
        """Block until the signal is set, then clear it."""
        while not self._is_set:
            self._parked = getcurrent()
            try:
                get_hub().switch()
            finally:
                self._parked = None
        self._is_set = False

    def wait_at_most(self, seconds: float) -> None:
        """Like ``wait``, with a timeout that is as punctual as a sleep."""
        timer: Any = get_hub().loop.timer(seconds)
        with timer:
            timer.start(self._time_out, update=True)
            self.wait()

    def _time_out(self) -> None:
        self._is_set = True
        self._resume()

    def _resume(self) -> None:
        if self._parked is not None:
            self._parked.switch()


class Timer:
    """Calls ``callback`` once, ``seconds`` after ``set``.

    Setting it while it runs has no effect.
    """

    __slots__ = ("_callback", "_timer")

    def __init__(self, seconds: float, callback: Callable[[], None]) -> None:
        self._callback = callback
        self._timer: Any = get_hub().loop.timer(seconds, seconds)

    def set(self) -> None:
        """Start the timer unless it is running."""
        if not self._timer.active:
            # Not ``start``: a timer that has fired before would fire immediately.
            self._timer.again(self._fire)

    def restart(self) -> None:
        """Start the timer from the beginning, even if it is running."""
        self._timer.again(self._fire)

    def _fire(self) -> None:
        self._timer.stop()
        self._callback()


class Waiter:
    """Blocks one greenlet until another party provides an outcome.

    ``deadline`` is on the monotonic clock. There is no timer for it: the queue that holds the
    waiter periodically fails the expired ones, which costs nothing for those that complete in time.
    """

    def __init__(self, deadline: float) -> None:
        self.deadline = deadline
        self._decided = Signal()
        self._outcomes: list[object] = []

    def resolve(self, outcome: object) -> None:
        """Provide an outcome. Only the first one counts."""
        self._outcomes.append(outcome)
        self._decided.set()

    def wait(self) -> object:
        """Block until ``resolve``, and return the outcome, which may be an error."""
        self._decided.wait()
        return self._outcomes[0]


def in_thread[T](call: Callable[[], T]) -> T:
    """Run a blocking call in a native thread. Blocks this greenlet."""
    result: T = get_hub().threadpool.apply(call)
    return result
