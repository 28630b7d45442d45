"""Runs ``worker.py`` in a child process and reads its progress reports."""

from __future__ import annotations

import json
import signal
from pathlib import Path
from typing import TYPE_CHECKING, Any

import gevent

from anchor.node.backups.subprocess_io import ChildProcess

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.backups.task import Task

PROGRESS_TIMEOUT_SECONDS = 300.0
"""A worker that reports no progress for this long is blocked on a hung directory."""

_EXIT_TIMEOUT_SECONDS = 10.0  # how long to wait for the previous worker to exit


class BackupError(Exception):
    """A backup task failed in ``step``."""

    def __init__(self, step: str, reason: str, output: str = "") -> None:
        super().__init__(reason)
        self.step = step
        self.output = output  # the last output of the failed process


class BackupLauncher:
    """Runs one backup task at a time."""

    def __init__(self) -> None:
        self._previous: ChildProcess | None = None

    def run(
        self, task: Task, on_report: Callable[[dict[str, Any]], None], *, is_urgent: bool = False
    ) -> None:
        """Run the task and pass each progress report to ``on_report``. Raises BackupError."""
        step = "backup" if task.state else "command"
        if self._previous is not None and not self._previous.wait_for_exit(_EXIT_TIMEOUT_SECONDS):
            raise BackupError(step, "the previous backup is still blocked on the location")
        try:
            child = ChildProcess(
                Path(__file__).with_name("worker.py"), task.encode(), is_urgent=is_urgent
            )
        except OSError as error:
            raise BackupError(step, f"cannot start a process: {error.strerror or error}") from None
        self._previous = child
        try:
            _read_reports(child, step, on_report)
        except gevent.Timeout:
            child.terminate(signal.SIGKILL)
            raise BackupError(step, "no progress: the location does not respond") from None
        except BaseException:
            child.terminate()
            raise
        child.terminate()


def _read_reports(
    child: ChildProcess, step: str, on_report: Callable[[dict[str, Any]], None]
) -> None:
    output = ""
    for line in child.lines(PROGRESS_TIMEOUT_SECONDS):
        try:
            report = json.loads(line)
        except ValueError:  # unexpected output, such as a traceback
            output = line.decode(errors="replace").strip() or output
            continue
        if "failed" in report:
            raise BackupError(report["failed"], report["reason"], report["output"])
        if "done" in report:
            return
        step = "command" if "made" in report else step
        on_report(report)
    raise BackupError(step, "the backup process exited unexpectedly", output)
