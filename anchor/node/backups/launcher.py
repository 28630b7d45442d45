"""Has a backup made by ``worker.py``, in a process of its own, and hears how that goes."""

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
"""Who gets nothing done for so long waits for a folder that does not answer."""

_END_SECONDS = 10.0  # for the last one, which was told to end


class MakingError(Exception):
    """It was not done; ``step`` says which part of it."""

    def __init__(self, step: str, why: str, said: str = "") -> None:
        super().__init__(why)
        self.step = step
        self.said = said  # by a program, as its last words


class Maker:
    """Has one task done at a time."""

    def __init__(self) -> None:
        self._last: Program | None = None

    def do(self, task: Task, hear: Callable[[dict[str, Any]], None]) -> None:
        """Have it done; ``hear`` is called with what is told meanwhile. Raises MakingError."""
        step = "backup" if task.state else "command"
        if self._last is not None and not self._last.has_ended(_END_SECONDS):
            raise MakingError(step, "the last one still waits for the folder")
        try:
            program = Program(Path(__file__).with_name("worker.py"), task.encode())
        except OSError as error:
            raise MakingError(step, f"cannot start a process: {error.strerror or error}") from None
        self._last = program
        try:
            _follow(program, step, hear)
        except gevent.Timeout:
            program.end(signal.SIGKILL)
            raise MakingError(step, "gets no further: the folder does not answer") from None
        except BaseException:
            program.end()
            raise
        program.end()


def _follow(program: Program, step: str, hear: Callable[[dict[str, Any]], None]) -> None:
    said = ""
    for line in program.lines(SILENCE_SECONDS):
        try:
            facts = json.loads(line)
        except ValueError:  # it was not to say that
            said = line.decode(errors="replace").strip() or said
            continue
        if "failed" in facts:
            raise MakingError(facts["failed"], facts["why"], facts["said"])
        if "done" in facts:
            return
        step = "command" if "made" in facts else step
        hear(facts)
    raise MakingError(step, "its process ended by itself", said)
