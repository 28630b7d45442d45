"""What the worker process is asked to do, and how it paces and reports its work."""

from __future__ import annotations

import time
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.settings import S3_SCHEME

if TYPE_CHECKING:
    from collections.abc import Callable

MAX_CPU_SHARE = 0.05
"""The limit as a fraction of one core, even if the core is idle.

A container's CPU quota counts all priorities together, and the node needs that quota. A million
keys take a minute or two.
"""
REPORT_SECONDS = 1.0


@dataclass(frozen=True, slots=True)
class Task:
    """The worker's input. If ``state`` is empty, the backup exists and only the command is run."""

    location: str
    name: str
    command: tuple[str, ...] = ()
    command_timeout_seconds: float = 3600.0
    state: str = ""
    cluster_id: str = ""
    timeline: str = ""  # in the names; the cluster's ID without continuous backup
    node_id: str = ""
    created: str = ""
    version: str = ""
    recipients: tuple[str, ...] = ()
    time_ms: int = 0  # when the state was current; if set, the name gets the backup's position
    # ``reserve_bytes`` must stay free on the file system of the data directory.
    data_directory: str = ""
    reserve_bytes: int = 0
    leftovers: tuple[str, ...] = ()  # file names to delete before the backup
    expired: tuple[str, ...] = ()  # file names to delete after it

    @property
    def is_remote(self) -> bool:
        return self.location.startswith(S3_SCHEME)

    @property
    def path(self) -> Path:
        """The absolute path of the backup file, if the location is a directory."""
        return Path(self.location, self.name).absolute()

    @property
    def address(self) -> str:
        """The backup's absolute path or its URL."""
        return f"{self.location}/{self.name}" if self.is_remote else str(self.path)


class TaskError(Exception):
    """A step failed. ``reason`` is the same on each attempt; ``output`` holds details that vary."""

    def __init__(self, reason: str, output: str = "") -> None:
        super().__init__(reason)
        self.output = output


class ProgressReporter:
    """Calls ``report`` at most once every ``REPORT_SECONDS``."""

    def __init__(self, report: Callable[..., None]) -> None:
        self.report = report
        self._next_report_at = 0.0

    def __call__(self) -> None:
        """Record that some work was done."""
        if time.monotonic() >= self._next_report_at:
            self._next_report_at = time.monotonic() + REPORT_SECONDS
            self.report()


class CpuLimiter:
    """Limits this process to ``MAX_CPU_SHARE`` of one core."""

    def __init__(self) -> None:
        self._reset()

    def _reset(self) -> None:
        self._started_at, self._cpu_seconds = time.monotonic(), time.process_time()

    def __call__(self) -> None:
        """Sleep long enough to stay within the limit. Time spent waiting for the CPU counts."""
        used = time.process_time() - self._cpu_seconds
        pause_seconds = self._started_at + used / MAX_CPU_SHARE - time.monotonic()
        if pause_seconds > 0:
            time.sleep(pause_seconds)
        self._reset()
