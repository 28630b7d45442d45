"""The machine under a simulated node: its power, its clock, and a process that may be paused."""

from __future__ import annotations

from collections import deque
from functools import partial
from typing import TYPE_CHECKING

from tests.simulation.agenda import Overridable
from tests.simulation.trace import ProcessEvent

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.simulation.agenda import Scheduler
    from tests.simulation.trace import Trace


class Machine:
    """Runs one process at a time, again and again. What that does is in ``work``."""

    def __init__(self, machine_id: str, agenda: Scheduler, trace: Trace) -> None:
        self.id = machine_id
        self.up = False
        self.start_count = 0
        self.rate = Overridable(1.0)  # how fast its clock runs
        self._agenda = agenda
        self._trace = trace
        self._clock_ms = 0.0  # as of ...
        self._clock_read_ms = 0.0  # ... this time of the world, and going like this since then
        self._rate = 1.0
        self._pause_count = 0
        self._deferred: deque[Callable[[], None]] = deque()  # while it is paused

    def work(self) -> None:
        """Let the process do all it can."""
        raise NotImplementedError

    # ----------------------------------------------------------------- power

    def turn_on(self) -> None:
        """A process begins, and counts time from now on."""
        self.up = True
        self.start_count += 1
        self._clock_ms, self._clock_read_ms = 0.0, self._agenda.now_ms
        self._trace.process_event(self.id, ProcessEvent.STARTED)

    def turn_off(self) -> None:
        """It is gone, paused or not, with all that waited for it."""
        self.up = False
        self._pause_count = 0
        self._deferred.clear()
        self._trace.process_event(self.id, ProcessEvent.CRASHED)

    # ----------------------------------------------------------------- doing things

    def do(self, action: Callable[..., None], *arguments: object) -> None:
        """Let something happen to the process, now or once it is awake; nothing if it is gone."""
        if not self.up:
            return
        if self._pause_count:
            self._deferred.append(partial(action, *arguments) if arguments else action)
            return
        action(*arguments)
        self.work()

    def after(self, delay_ms: float, action: Callable[[], None]) -> None:
        """Let something happen to this very process later, if it is there still."""
        self._agenda.after(delay_ms, self._do_unless_restarted, self.start_count, action)

    def _do_unless_restarted(self, start_count: int, action: Callable[[], None]) -> None:
        if self.start_count == start_count:
            self.do(action)

    def pause(self) -> None:
        """Stop the process where it is; what arrives waits. ``resume`` as often."""
        self._pause_count += 1
        if self.up and self._pause_count == 1:
            self._trace.process_event(self.id, ProcessEvent.PAUSED)

    def resume(self) -> None:
        """Let it go on."""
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
        """Whether it does nothing, and does not know it."""
        return self._pause_count > 0

    # ----------------------------------------------------------------- time

    @property
    def now_ms(self) -> float:
        """What time it is in the world, which no machine knows."""
        return self._agenda.now_ms

    def clock_ms(self) -> float:
        """What its clock says: that of no other machine."""
        now_ms = self._agenda.now_ms
        self._clock_ms += (now_ms - self._clock_read_ms) * self._rate
        self._clock_read_ms, self._rate = now_ms, self.rate.current
        return self._clock_ms

    def jump_clock(self, by_ms: float) -> None:
        """Let its clock jump ahead, as after it has slept."""
        self.clock_ms()
        self._clock_ms += by_ms
