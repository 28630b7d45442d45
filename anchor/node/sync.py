"""Lightweight synchronization between greenlets: a signal, a timer and a one-shot waiter.

gevent's Event and AsyncResult do more than is needed and cost several times as much. Everything
here runs on the event loop's thread, so nothing needs a lock.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from gevent import get_hub, getcurrent

from anchor.replica.errors import NodeError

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

    def _fire(self) -> None:
        self._timer.stop()
        self._callback()


class Waiter:
    """Blocks one greenlet until another party provides an outcome.

    ``deadline`` is on the monotonic clock. There is no timer for it: the queue that holds the
    waiter periodically fails the expired ones, which costs nothing for those that complete in time.
    """

    __slots__ = ("_decided", "_outcome", "_parked", "deadline")

    def __init__(self, deadline: float) -> None:
        self.deadline = deadline
        self._decided = False
        self._outcome: Any = None
        self._parked: greenlet | None = None

    def resolve(self, outcome: object) -> None:
        """Set the outcome, unless there is one. A NodeError is raised in the waiting greenlet."""
        if self._decided:
            return
        self._decided = True
        self._outcome = outcome
        if self._parked is not None:
            get_hub().loop.run_callback(self._resume)

    def wait(self) -> Any:  # noqa: ANN401 - the type depends on the request
        """Block until ``resolve``; return the outcome, or raise it if it is an error."""
        while not self._decided:
            self._parked = getcurrent()
            try:
                get_hub().switch()
            finally:
                # If the greenlet was killed, a late resume must not switch to it.
                self._parked = None
        outcome, self._outcome = self._outcome, None
        if not isinstance(outcome, NodeError):
            return outcome
        try:
            raise outcome
        finally:
            del outcome  # avoids a reference cycle through this frame

    def _resume(self) -> None:
        if self._parked is not None:
            self._parked.switch()
