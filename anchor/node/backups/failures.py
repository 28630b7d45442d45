"""What goes wrong with backups: said once when it begins, and kept until it works again."""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.events import Events

_WORDS = {
    "folder": "cannot keep backups in {folder}: {why}",
    "backup": "a backup went wrong: {why}",
    "command": "made a backup, but the command after it failed: {why}",
}
STEPS = tuple(_WORDS)
"""What can go wrong: to see the folder, to make a backup, and what is to be run after it."""


class Troubles:
    """Those of one node."""

    def __init__(
        self, events: Events, folder: object, clock: Callable[[], float] = time.time
    ) -> None:
        self._events = events
        self._folder = folder
        self._clock = clock
        self.present: dict[str, str] = {}  # by step: what was said of it
        self._why: dict[str, str] = {}
        self.failed_at = dict.fromkeys(STEPS, 0.0)  # last, since 1970

    def failed(self, step: str, why: str, said: str = "") -> None:
        """It did. Nobody has to hear the same twice; ``said`` may differ each time."""
        self.failed_at[step] = self._clock()
        if step not in self.present or self._why[step] != why:
            self._why[step] = why
            details = f"{why}: {said}" if said else why
            words = _WORDS[step].format(folder=self._folder, why=details)
            self.present[step] = words
            self._events.say("snapshot", words, logging.WARNING, backup_step=step)

    def worked(self, step: str) -> bool:
        """It did; gives whether it had not."""
        return self.present.pop(step, None) is not None

    def are_over(self) -> None:
        """Nothing is to be done any more, or not by this node."""
        for step in ("backup", "command"):
            self.present.pop(step, None)

    def __str__(self) -> str:
        """All of them in one line; nothing if there is none."""
        return "; ".join(self.present.values())
