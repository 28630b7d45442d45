"""Detects pauses of the machine itself, such as a hypervisor that suspends a virtual CPU.

The kernel may charge such a pause as CPU time to whichever thread was running, so it looks like an
event-loop stall. A real-time process on each CPU preempts every node. If one of them wakes up late,
no user code can have run on that CPU in the meantime.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import time
from typing import NamedTuple

INTERVAL_SECONDS = 0.01
MIN_PAUSE_SECONDS = 0.02


class Pause(NamedTuple):
    """A period in which a CPU ran no user code."""

    ended_at: float  # seconds since 1970
    seconds: float


class PauseDetector:
    """Runs one detector process per CPU until ``close``. Without root, it detects nothing."""

    def __init__(self) -> None:
        self._output = tempfile.TemporaryFile("a+b")  # noqa: SIM115 - closed by ``close``
        self.processes = [
            subprocess.Popen([sys.executable, "-I", __file__, str(cpu)], stdout=self._output)
            for cpu in os.sched_getaffinity(0)
        ]

    def pauses(self) -> list[Pause]:
        """Return all pauses so far."""
        lines = os.pread(self._output.fileno(), 1 << 24, 0).splitlines()
        return [Pause(*map(float, line.split())) for line in lines]

    def close(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()
        self._output.close()


def _detect(cpu: int) -> None:
    parent = os.getppid()
    os.sched_setaffinity(0, {cpu})
    try:
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    except PermissionError:
        return  # An ordinary process is also late when the machine is merely busy.
    woke_at = time.monotonic()
    while os.getppid() == parent:
        time.sleep(INTERVAL_SECONDS)
        slept_at, woke_at = woke_at, time.monotonic()
        if (late_seconds := woke_at - slept_at - INTERVAL_SECONDS) >= MIN_PAUSE_SECONDS:
            os.write(1, b"%f %f\n" % (time.time(), late_seconds))


if __name__ == "__main__":
    _detect(int(sys.argv[1]))
