"""Postpones a periodic check that cannot read a directory, as while no file descriptor is free."""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING

from anchor.storage.errors import DiskFaultError, translate_os

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from anchor.node.events import Events

WARNING_SECONDS = 60.0  # between equal warnings


class PeriodicChecks:
    """Runs tasks that a later poll repeats."""

    def __init__(self, directory: Path, events: Events) -> None:
        self._directory = directory
        self._events = events
        self._warnings: set[str] = set()
        self._repeat_at = 0.0

    def run(self, task: Callable[[], None]) -> None:
        """Run the task, and warn if an OSError ends it. Raises DiskFaultError."""
        try:
            task()
        except OSError as error:
            problem = translate_os(error, self._directory)
            if isinstance(problem, DiskFaultError):
                raise problem from None
            self._warn(f"a check of the disk is postponed: {problem}")

    def _warn(self, message: str) -> None:
        if time.monotonic() >= self._repeat_at:
            self._warnings, self._repeat_at = set(), time.monotonic() + WARNING_SECONDS
        if message not in self._warnings:
            self._warnings.add(message)
            self._events.emit("disk", message, logging.WARNING)
