"""Measures event-loop stalls: how long the loop runs between two polls of its sockets.

A node that does not poll sends no heartbeats and responds to no probes, so the longest iteration of
the loop bounds the delay that one request can cause for all others.

The CPU time of an iteration is work that the node failed to split up, and does not depend on how
busy the machine is. The wall-clock value is how late a timer fired, so it also includes blocking
system calls and time in which the process was not scheduled.

To name the code that stalls, a thread makes the loop's thread record its own stack in a signal
handler. Reading the frames of another thread can crash the interpreter if that thread resumes
meanwhile.
"""

from __future__ import annotations

import gc
import logging
import signal
import sys
import time
import traceback
from collections import deque
from contextlib import suppress
from functools import partial
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any

import gevent
from gevent.monkey import get_original

from anchor.conventions.text import counted
from anchor.conventions.warning_limiter import WarningLimiter
from anchor.event_loop import permanent
from anchor.event_loop.internal_errors import observe

if TYPE_CHECKING:
    from collections.abc import Callable
    from types import FrameType

_log = logging.getLogger("anchor.node")

WINDOW_SECONDS = 60
"""The metric covers this period, so that no stall falls between two scrapes."""

WARNING_SECONDS = 0.1
"""An iteration that takes this much CPU time is logged, at most once per LOG_INTERVAL_SECONDS."""
LOG_INTERVAL_SECONDS = 10.0

RESOLUTION_SECONDS = 0.01
"""Shorter iterations are only sampled, because each reading of a CPU clock is a system call."""

SAMPLE_SECONDS = 0.03
"""After an iteration of this length, the loop's stack is sampled at this interval."""
SAMPLER_IDLE_SECONDS = 600.0
FRAMES_LOGGED = 6
_SAMPLE_SIGNAL = signal.SIGURG  # only simulated, so it interrupts no system call

# Linux has a second CPU clock for each thread, which counts scheduler ticks (CPUCLOCK_PROF in
# include/linux/posix-timers.h). It is coarse, but a pause of the virtual machine delivers no ticks,
# whereas the precise clock can charge such a pause to whichever thread was running.
_THREAD_TICK_CLOCK = -4
MAX_TICK_SECONDS = 0.01


def _tick_clock() -> Callable[[], float]:
    """Return the calling thread's tick-based CPU clock, or the precise one if there is none."""
    if sys.platform == "linux":
        with suppress(OSError):
            time.clock_gettime(_THREAD_TICK_CLOCK)
            return partial(time.clock_gettime, _THREAD_TICK_CLOCK)
    return time.thread_time


class RecentMaximum:
    """The largest value of the last WINDOW_SECONDS. Call ``rotate`` once a second."""

    def __init__(self) -> None:
        self._current = 0.0
        self._earlier: deque[float] = deque(maxlen=WINDOW_SECONDS)

    def add(self, value: float) -> None:
        self._current = max(self._current, value)

    def rotate(self) -> None:
        self._earlier.append(self._current)
        self._current = 0.0

    @property
    def value(self) -> float:
        return max([self._current, *self._earlier])


class StallMonitor:
    """Times every iteration of the calling thread's event loop between ``start`` and ``stop``."""

    def __init__(
        self,
        cpu_clock: Callable[[], float] = time.thread_time,
        tick_clock: Callable[[], float] | None = None,
        wall_clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._wall_clock = wall_clock
        self._next_reading_at = self._polled_at_wall = 0.0
        self.cpu = RecentMaximum()
        self.wall = RecentMaximum()
        self._cpu_clock = cpu_clock
        self._polled_at = 0.0  # by the CPU clock; it also identifies the running iteration
        self._tick_clock = tick_clock or _tick_clock()
        self._polled_at_tick = 0.0
        self._watcher: Any = None
        self._sample_until = 0.0
        self._is_sampling = False
        self._sample = (0.0, "")  # an iteration, and the code that ran in it
        self._collection_began = 0.0
        self._collection = (0.0, "")  # an iteration, and a long garbage collection in it
        self._warnings = WarningLimiter(LOG_INTERVAL_SECONDS)

    def start(self) -> None:
        self._polled_at, self._polled_at_tick = self._cpu_clock(), self._tick_clock()
        self._polled_at_wall = self._wall_clock()
        # The loop calls a check watcher after every poll.
        self._watcher = gevent.get_hub().loop.check(ref=False)
        self._watcher.start(self._on_poll)
        gc.callbacks.append(self._on_collection)

    def stop(self) -> None:
        self._sample_until = 0.0
        if signal.getsignal(_SAMPLE_SIGNAL) == self._record_stack:
            signal.signal(_SAMPLE_SIGNAL, signal.SIG_DFL)
        if self._watcher is not None:
            gc.callbacks.remove(self._on_collection)
            self._watcher.close()
            self._watcher = None

    def rotate(self) -> None:
        """Advance the window by one second."""
        self.cpu.rotate()
        self.wall.rotate()

    def _on_poll(self) -> None:
        now = self._wall_clock()
        began_wall, self._polled_at_wall = self._polled_at_wall, now
        if now < self._next_reading_at:
            return
        self._next_reading_at = now + RESOLUTION_SECONDS
        began, self._polled_at = self._polled_at, self._cpu_clock()
        began_tick, self._polled_at_tick = self._polled_at_tick, self._tick_clock()
        seconds = min(self._polled_at - began, self._polled_at_tick - began_tick + MAX_TICK_SECONDS)
        seconds = min(seconds, now - began_wall)  # The readings may span earlier iterations too.
        self.cpu.add(seconds)
        if seconds >= SAMPLE_SECONDS:
            self._on_stall(began, seconds)

    def _on_collection(self, phase: str, info: dict[str, int]) -> None:
        """Record a long garbage collection. It holds the GIL, so the sampler cannot see it."""
        if phase == "start":
            self._collection_began = self._cpu_clock()
        elif self._cpu_clock() - self._collection_began >= SAMPLE_SECONDS:
            cause = f"a garbage collection that freed {counted(info['collected'], 'object')}"
            self._collection = self._polled_at, cause

    def _on_stall(self, iteration: float, seconds: float) -> None:
        now = time.monotonic()
        self._sample_until = now + SAMPLER_IDLE_SECONDS
        if not self._is_sampling:  # a node without stalls needs no thread that wakes up
            self._is_sampling = True
            with suppress(ValueError):  # only the main thread can handle signals
                signal.signal(_SAMPLE_SIGNAL, self._record_stack)
                permanent.start_thread(partial(observe, "sampling stalls", self._run_sampler))
        if seconds >= WARNING_SECONDS and self._warnings.allow(now):
            sampled, code = self._collection if self._collection[0] == iteration else self._sample
            where = f", in {code}" if sampled == iteration else ""
            _log.warning("the event loop stalled for %d ms of CPU time%s", seconds * 1000, where)

    def _run_sampler(self) -> None:
        """Interrupt each iteration that lasts from one sample to the next."""
        sleep, interrupt = get_original("time", "sleep"), get_original("_thread", "interrupt_main")
        while time.monotonic() < self._sample_until:
            iteration = self._polled_at
            sleep(SAMPLE_SECONDS)
            if iteration == self._polled_at:
                interrupt(_SAMPLE_SIGNAL)
        self._is_sampling = False

    def _record_stack(self, _signal: int, frame: FrameType | None) -> None:
        """Record the innermost frames, unless the loop was only waiting for events."""
        if frame is None or frame.f_globals.get("__name__") in {"gevent.hub", __name__}:
            return
        calls = islice(traceback.walk_stack(frame), FRAMES_LOGGED)
        names = [f"{f.f_code.co_name} ({Path(f.f_code.co_filename).name}:{n})" for f, n in calls]
        self._sample = self._polled_at, " < ".join(names)
