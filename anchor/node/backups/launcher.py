"""Runs ``worker.py`` in a child process and reads its progress reports."""

from __future__ import annotations

import json
import signal
from pathlib import Path
from typing import TYPE_CHECKING, Any

import gevent

from anchor.node.backups.subprocess_io import Program

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.backups.worker import Task

SILENCE_SECONDS = 300.0
"""A worker that reports no progress for this long is blocked on a hung directory."""

_END_SECONDS = 10.0  # how long to wait for the previous worker to exit


class MakingError(Exception):
    """A backup task failed in ``step``."""

    def __init__(self, step: str, why: str, said: str = "") -> None:
        super().__init__(why)
        self.step = step
        self.said = said  # the last output of the failed process


class Maker:
    """Runs one backup task at a time."""

    def __init__(self) -> None:
        self._last: Program | None = None

    def do(self, task: Task, hear: Callable[[dict[str, Any]], None]) -> None:
        """Run the task and pass each progress report to ``on_report``. Raises BackupError."""
        step = "backup" if task.state else "command"
        if self._last is not None and not self._last.has_ended(_END_SECONDS):
            raise MakingError(step, "the previous backup is still blocked on the directory")
        try:
            program = Program(Path(__file__).with_name("worker.py"), task.encode())
        except OSError as error:
            raise MakingError(step, f"cannot start a process: {error.strerror or error}") from None
        self._last = program
        try:
            _follow(program, step, hear)
        except gevent.Timeout:
            program.end(signal.SIGKILL)
            raise MakingError(step, "no progress: the directory does not respond") from None
        except BaseException:
            program.end()
            raise
        program.end()


def _follow(program: Program, step: str, hear: Callable[[dict[str, Any]], None]) -> None:
    said = ""
    for line in program.lines(SILENCE_SECONDS):
        try:
            facts = json.loads(line)
        except ValueError:  # unexpected output, such as a traceback
            said = line.decode(errors="replace").strip() or said
            continue
        if "failed" in facts:
            raise MakingError(facts["failed"], facts["reason"], facts["output"])
        if "done" in facts:
            return
        step = "command" if "made" in facts else step
        hear(facts)
    raise MakingError(step, "the backup process exited unexpectedly", said)
