"""A simulated machine: power, a clock, and one process that can be paused."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial

from tests.simulation.world.scheduler import Overridable, Scheduler
from tests.simulation.world.trace import ProcessEvent, Trace


class Machine:
    """Runs one process that can crash and restart. Subclasses implement ``work``."""

    def __init__(self, machine_id: str, agenda: Scheduler, trace: Trace) -> None:
        self.id = machine_id
        self.up = False
        self.start_count = 0
        self.rate = Overridable(1.0)  # clock speed relative to simulated time
        self._agenda = agenda
        self._trace = trace
        self._clock_ms = 0.0  # the local clock at the last reading
        self._clock_read_ms = 0.0  # the simulated time of that reading
        self._rate = 1.0
        self._pause_count = 0
        self._deferred: deque[Callable[[], None]] = deque()  # actions that arrived during a pause

    def work(self) -> None:
        """Let the process handle everything that is ready."""
        raise NotImplementedError

    # ----------------------------------------------------------------- power

    def power_on(self) -> None:
        """Start a process, with its clock at zero."""
        self.up = True
        self.start_count += 1
        self._clock_ms, self._clock_read_ms = 0.0, self._agenda.now_ms
        self._trace.process_event(self.id, ProcessEvent.STARTED)

    def power_off(self) -> None:
        """Kill the process and drop the actions that were waiting for it."""
        self.up = False
        self._pause_count = 0
        self._deferred.clear()
        self._trace.process_event(self.id, ProcessEvent.CRASHED)

    # ----------------------------------------------------------------- actions

    def do(self, action: Callable[..., None], *arguments: object) -> None:
        """Run an action now, or after a pause ends. Drop it if the process is down."""
        if not self.up:
            return
        if self._pause_count:
            self._deferred.append(partial(action, *arguments) if arguments else action)
            return
        action(*arguments)
        self.work()

    def after(self, delay_ms: float, action: Callable[[], None]) -> None:
        """Schedule an action that runs only if the process has not restarted by then."""
        self._agenda.after(delay_ms, self._do_unless_restarted, self.start_count, action)

    def _do_unless_restarted(self, start_count: int, action: Callable[[], None]) -> None:
        if self.start_count == start_count:
            self.do(action)

    def pause(self) -> None:
        """Suspend the process and queue incoming actions. Pauses nest."""
        self._pause_count += 1
        if self.up and self._pause_count == 1:
            self._trace.process_event(self.id, ProcessEvent.PAUSED)

    def resume(self) -> None:
        """End one pause."""
        if self._pause_count == 1 and self.up:
            self._trace.process_event(self.id, ProcessEvent.RESUMED)
        self._pause_count = max(0, self._pause_count - 1)
        while self._deferred and not self._pause_count and self.up:
            self._deferred.popleft()()
            self.work()

    def resume_all(self) -> None:
        """End all pauses."""
        self._pause_count = min(self._pause_count, 1)
        self.resume()

    @property
    def is_paused(self) -> bool:
        """Whether the process is suspended."""
        return self._pause_count > 0

    # ----------------------------------------------------------------- time

    @property
    def now_ms(self) -> float:
        """The global simulated time, which the product code never sees."""
        return self._agenda.now_ms

    def clock_ms(self) -> float:
        """Return this machine's local clock."""
        now_ms = self._agenda.now_ms
        self._clock_ms += (now_ms - self._clock_read_ms) * self._rate
        self._clock_read_ms, self._rate = now_ms, self.rate.current
        return self._clock_ms

    def jump_clock(self, by_ms: float) -> None:
        """Advance the local clock, as after a suspend."""
        self.clock_ms()
        self._clock_ms += by_ms
