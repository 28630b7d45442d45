"""The callbacks and timers of gevent's event loop, on a simulated machine."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from tests.simulation.world.machine import Machine


class EventLoop:
    """Runs callbacks in the machine's process: late after a pause, and never after a crash."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine

    def run_callback(self, callback: Callable[..., None], *arguments: object) -> None:
        """Run a callback after the current action."""
        self._machine.after(0.0, partial(callback, *arguments))

    def timer(self, seconds: float) -> Timer:
        """Return a timer that has not been started."""
        return Timer(self._machine, seconds)


class Timer:
    """A one-shot timer on the machine's clock."""

    def __init__(self, machine: Machine, seconds: float) -> None:
        self._machine = machine
        self._seconds = seconds
        self._is_closed = False

    def start(self, callback: Callable[[], None]) -> None:
        """Call ``callback`` when the time has passed, unless the timer is closed by then."""

        def fire() -> None:
            if not self._is_closed:
                callback()

        self._machine.after(1000 * self._seconds / self._machine.rate.current, fire)

    def close(self) -> None:
        """Cancel the timer."""
        self._is_closed = True
