"""A simulated client process that runs the real client's coroutines on its own clock.

The logic of :mod:`anchor.client` is in coroutines that wait for a response or a timer. Both are
simulated here, and the process can be paused or killed at any wait.
"""

from __future__ import annotations

import types
from collections.abc import Callable, Coroutine, Generator, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

from anchor.client import clock as client_clock
from tests.simulation.world.machine import Machine
from tests.simulation.world.scheduler import Scheduler
from tests.simulation.world.trace import ProcessEvent, Trace

type Wake = Callable[[], None]


class ProcessTrace:
    """Records a client process's lifecycle events as annotations, since it has no node lane."""

    def __init__(self, trace: Trace) -> None:
        self._trace = trace

    def process_event(self, name: str, event: ProcessEvent) -> None:
        """Record a start, crash, pause or resume."""
        self._trace.fault("", f"{name} {event.value}")


class Process(Machine):
    """A client process. Its tasks die with it."""

    def __init__(self, name: str, agenda: Scheduler, trace: Trace) -> None:
        super().__init__(name, agenda, ProcessTrace(trace))  # type: ignore[arg-type]
        self._tasks: dict[Task, None] = {}
        self.is_dead = True

    def work(self) -> None:
        """Do nothing. Subclasses check invariants here."""

    def power_on(self) -> None:
        """Start the process."""
        self.is_dead = False
        super().power_on()

    def power_off(self) -> None:
        """Kill the process without running any cleanup."""
        super().power_off()
        self.is_dead = True
        tasks, self._tasks = self._tasks, {}
        for task in tasks:
            task.close()

    def spawn(self, coroutine: Coroutine[Any, None, None]) -> None:
        """Start a concurrent task."""
        task = Task(self, coroutine)
        self._tasks[task] = None
        task.resume(0)

    def remove_task(self, task: Task) -> None:
        """Remove a finished task."""
        self._tasks.pop(task, None)

    async def sleep_for(self, seconds: float) -> None:
        """Sleep on the process's clock."""
        await Signal[bool](self).wait(seconds)

    def wake_after(self, seconds: float, wake: Wake) -> None:
        """Call ``wake`` after this many seconds on the process's clock."""
        self._agenda.after(1000 * seconds / self.rate.current, wake)

    @types.coroutine
    def until_woken(self, register: Callable[[Wake], None]) -> Generator[Any]:
        """Pass a wake-up callback to ``register`` and wait until it is called."""
        self.check_alive()
        try:
            yield register
        except GeneratorExit:
            self.is_dead = True  # also when the coroutine is merely garbage-collected
            raise

    def check_alive(self) -> None:
        """Raise GeneratorExit in a dead process, so that its ``finally`` blocks have no effect."""
        if self.is_dead:
            raise GeneratorExit

    # ----------------------------------------------------------------- clock

    @contextmanager
    def local_clock(self) -> Iterator[None]:
        """Make the client code read this process's clock within the block."""
        namespace = vars(client_clock)
        original, namespace["time"] = namespace["time"], self
        try:
            yield
        finally:
            namespace["time"] = original

    def clock_gettime(self, _which: int) -> float:
        """Stand in for ``time.clock_gettime``."""
        return self.clock_ms() / 1000


class Task:
    """One coroutine of a process."""

    def __init__(self, process: Process, coroutine: Coroutine[Any, None, None]) -> None:
        self._process = process
        self._coroutine = coroutine
        self._wait_number = 0

    def resume(self, wait_number: int) -> None:
        """Resume the coroutine, unless another event has already ended this wait."""
        if wait_number != self._wait_number:
            return
        self._wait_number += 1
        try:
            with self._process.local_clock():
                register = self._coroutine.send(None)
        except StopIteration:
            self._process.remove_task(self)
        else:
            register(partial(self._wake, self._wait_number))

    def _wake(self, wait_number: int) -> None:
        if wait_number == self._wait_number:
            self._process.do(partial(self.resume, wait_number))

    def close(self) -> None:
        """Close the coroutine."""
        self._wait_number = -1
        self._coroutine.close()


class Signal[T]:
    """A one-shot value that one coroutine can wait for."""

    def __init__(self, process: Process) -> None:
        self.value: T | None = None
        self._process = process
        self._wake: Wake | None = None

    def send(self, value: T) -> None:
        """Set the value and wake the waiter. Later calls are ignored."""
        if self.value is None:
            self.value = value
            if self._wake is not None:
                self._wake()

    async def wait(self, seconds: float) -> T | None:
        """Wait for the value. Return None on timeout."""
        if self.value is None and seconds > 0:
            await self._process.until_woken(partial(self._register, seconds))
        return self.value

    def _register(self, seconds: float, wake: Wake) -> None:
        self._wake = wake
        self._process.wake_after(seconds, wake)
