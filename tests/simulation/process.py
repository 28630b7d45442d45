"""A client's process that runs the product's own coroutines, by a clock of its own.

What :mod:`anchor.client` decides is in coroutines that wait for an answer, or for some time to
pass. Here both are simulated, and the process may be stopped or die wherever it waits.
"""

from __future__ import annotations

import types
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, TypeAlias, TypeVar

from anchor.client import clock as client_clock
from tests.simulation.machine import Machine

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Generator, Iterator

    from tests.simulation.agenda import Scheduler
    from tests.simulation.trace import ProcessEvent, Trace

T = TypeVar("T")

Wake: TypeAlias = "Callable[[], None]"


class ProcessTrace:
    """What a process comes to is told beside the nodes: it is none of them."""

    def __init__(self, trace: Trace) -> None:
        self._trace = trace

    def lives(self, name: str, event: ProcessEvent) -> None:
        """It begins, ends, or stops for a while."""
        self._trace.fault("", f"{name} {event.value}")


class Process(Machine):
    """One client's process; what it has under way ends with it."""

    def __init__(self, name: str, agenda: Scheduler, trace: Trace) -> None:
        super().__init__(name, agenda, ProcessTrace(trace))  # type: ignore[arg-type]
        self._tasks: dict[Task, None] = {}
        self.is_dead = True

    def work(self) -> None:
        """It has done something."""

    def turn_on(self) -> None:
        """Begin."""
        self.is_dead = False
        super().turn_on()

    def turn_off(self) -> None:
        """Die, without a word to anybody."""
        super().turn_off()
        self.is_dead = True
        tasks, self._tasks = self._tasks, {}
        for task in tasks:
            task.close()

    def spawn(self, coroutine: Coroutine[Any, None, None]) -> None:
        """Do this too, beside what is under way."""
        task = Task(self, coroutine)
        self._tasks[task] = None
        task.resume(0)

    def remove_task(self, task: Task) -> None:
        """There is nothing more to do."""
        self._tasks.pop(task, None)

    async def sleep_for(self, seconds: float) -> None:
        """Let time pass."""
        await Signal[bool](self).wait(seconds)

    def wake_after(self, seconds: float, wake: Wake) -> None:
        """Call this when so much has passed on its clock."""
        self._agenda.after(1000 * seconds / self.rate.current, wake)

    @types.coroutine
    def until_woken(self, register: Callable[[Wake], None]) -> Generator[Any, None, None]:
        """Wait until what ``begin`` is given is called."""
        self.check_alive()
        try:
            yield register
        except GeneratorExit:
            self.is_dead = True  # also if this is only because nobody runs it any more
            raise

    def check_alive(self) -> None:
        """Let nothing happen that a dead process would do, when Python cleans up behind it."""
        if self.is_dead:
            raise GeneratorExit

    # ----------------------------------------------------------------- its clock

    @contextmanager
    def local_clock(self) -> Iterator[None]:
        """What the client asks for the time in here gets this process's."""
        namespace = vars(client_clock)
        original, namespace["time"] = namespace["time"], self
        try:
            yield
        finally:
            namespace["time"] = original

    def clock_gettime(self, _which: int) -> float:
        """Be what the module ``time`` is to the client."""
        return self.clock_ms() / 1000


class Task:
    """One coroutine of a process."""

    def __init__(self, process: Process, coroutine: Coroutine[Any, None, None]) -> None:
        self._process = process
        self._coroutine = coroutine
        self._wait_number = 0

    def resume(self, wait_number: int) -> None:
        """Go on after it has waited, unless something else has woken it already."""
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
        """Drop it where it is."""
        self._wait_number = -1
        self._coroutine.close()


class Signal(Generic[T]):
    """Something that comes once, perhaps, and that one coroutine waits for."""

    def __init__(self, process: Process) -> None:
        self.value: T | None = None
        self._process = process
        self._wake: Wake | None = None

    def send(self, value: T) -> None:
        """Let it come."""
        if self.value is None:
            self.value = value
            if self._wake is not None:
                self._wake()

    async def wait(self, seconds: float) -> T | None:
        """Wait for it, but not for longer than this; None if it did not come."""
        if self.value is None and seconds > 0:
            await self._process.until_woken(partial(self._register, seconds))
        return self.value

    def _register(self, seconds: float, wake: Wake) -> None:
        self._wake = wake
        self._process.wake_after(seconds, wake)
