"""How greenlets wait for each other here: a signal for one owner, a waiter for one request.

An alarm is for an owner that has to look again although nobody wakes it.

gevent's own Event and AsyncResult do more than is needed and cost several times as much, on a path
that every request takes. Everything below runs on the hub's one thread, so nothing needs a lock.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from gevent import get_hub, getcurrent

from anchor.replica.errors import NodeError
from anchor.system import direct_switch

if TYPE_CHECKING:
    from collections.abc import Callable

    from greenlet import greenlet


class Signal:
    """Wakes the one greenlet that waits for it; set before the wait, it does not wait."""

    __slots__ = ("_parked", "_raised")

    def __init__(self) -> None:
        self._raised = False
        self._parked: greenlet | None = None

    def set(self) -> None:
        """Wake the waiting greenlet in the hub's next turn; the caller goes on at once."""
        if self._raised:
            return
        self._raised = True
        if self._parked is not None:
            get_hub().loop.run_callback(self._resume)

    def wait(self) -> None:
        """Sleep until ``set``; forgets that it was set."""
        while not self._raised:
            self._parked = getcurrent()
            try:
                get_hub().switch()
            finally:
                self._parked = None
        self._raised = False

    def _resume(self) -> None:
        if self._parked is not None:
            self._parked.switch()


class Alarm:
    """Calls ``ring`` once, so many seconds after ``set``; setting it again meanwhile is nothing."""

    __slots__ = ("_ring", "_timer")

    def __init__(self, seconds: float, ring: Callable[[], None]) -> None:
        self._ring = ring
        self._timer: Any = get_hub().loop.timer(seconds, seconds)

    def set(self) -> None:
        """Let it ring, if that is not coming anyway."""
        if not self._timer.active:
            # Not ``start``: a timer that has rung before would do so at once.
            self._timer.again(self._rang)

    def _rang(self) -> None:
        self._timer.stop()
        self._ring()


class Waiter:
    """One request that sleeps until somebody decides its outcome, exactly once.

    ``deadline`` is in seconds of the monotonic clock. Nobody sets a timer for it: whoever holds
    the waiter sweeps out those whose time is up, which costs nothing for the many that are not.
    """

    __slots__ = ("_decided", "_outcome", "_parked", "deadline")

    def __init__(self, deadline: float) -> None:
        self.deadline = deadline
        self._decided = False
        self._outcome: Any = None
        self._parked: greenlet | None = None

    @property
    def is_decided(self) -> bool:
        """Whether there is an outcome."""
        return self._decided

    def resolve(self, outcome: object) -> None:
        """Decide the outcome; an exception is raised in the waiting greenlet."""
        if self._decided:
            return
        self._decided = True
        self._outcome = outcome
        if self._parked is not None:
            get_hub().loop.run_callback(self._resume)
            answered.append(self)

    def wait(self) -> Any:  # noqa: ANN401 - what was asked decides what comes back
        """Sleep until ``resolve``; return its outcome, or raise it if it is an error."""
        while not self._decided:
            self._parked = getcurrent()
            try:
                get_hub().switch()
            finally:
                # Killed while asleep: a late resume must not switch into it elsewhere.
                self._parked = None
        outcome, self._outcome = self._outcome, None
        if not isinstance(outcome, NodeError):
            return outcome
        try:
            raise outcome
        finally:
            del outcome  # or it and this frame would hold each other, and what was asked

    def _resume(self) -> None:
        if self._parked is not None:
            self._parked.switch()


answered: list[Waiter] = []  # since ``hurry_if_alone`` was called last


def hurry_if_alone() -> None:
    """Let who was answered go on at once, if it is a single one."""
    waiters = answered[:]
    answered.clear()
    if len(waiters) == 1 and (parked := waiters[0]._parked) is not None:  # noqa: SLF001 - its own
        direct_switch.go_on(parked)
