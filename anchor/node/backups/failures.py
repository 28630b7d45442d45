"""Tracks backup failures. Each is logged once and stays on record until its step succeeds."""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.events import Events

_WORDS = {
    "folder": "cannot use the backup directory {directory}: {reason}",
    "backup": "backup failed: {reason}",
    "command": "the backup succeeded, but the post-backup command failed: {reason}",
}
STEPS = tuple(_WORDS)
"""The steps that can fail: listing the directory, the backup, and the post-backup command."""


class Troubles:
    """The current backup failures of one node."""

    def __init__(
        self, events: Events, folder: object, clock: Callable[[], float] = time.time
    ) -> None:
        self._events = events
        self._folder = folder
        self._clock = clock
        self.present: dict[str, str] = {}  # the logged message, by step
        self._why: dict[str, str] = {}
        self.failed_at = dict.fromkeys(STEPS, 0.0)  # Unix time of each step's last failure

    def failed(self, step: str, why: str, said: str = "") -> None:
        """Record a failure. It is logged again only if ``reason`` changes; ``output`` may vary."""
        self.failed_at[step] = self._clock()
        if step not in self.present or self._why[step] != why:
            self._why[step] = why
            details = f"{why}: {said}" if said else why
            words = _WORDS[step].format(directory=self._folder, reason=details)
            self.present[step] = words
            self._events.say("snapshot", words, logging.WARNING, backup_step=step)

    def worked(self, step: str) -> bool:
        """Clear the step's failure; return whether there was one."""
        return self.present.pop(step, None) is not None

    def are_over(self) -> None:
        """Clear backup and command failures, because this node has nothing left to retry."""
        for step in ("backup", "command"):
            self.present.pop(step, None)

    def __str__(self) -> str:
        """Return all current failures on one line, or an empty string."""
        return "; ".join(self.present.values())
