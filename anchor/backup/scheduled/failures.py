"""Tracks backup failures. Each is logged once and stays on record until its step succeeds."""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.backup.scheduled.host import EventLog


_MESSAGES = {
    "folder": "cannot use {location}: {reason}",
    "backup": "backup failed: {reason}",
    "command": "the backup succeeded, but the post-backup command failed: {reason}",
    "retention": "backups succeed, but old ones cannot be deleted from {location}: {reason}",
    "location": "{location} no longer has this cluster's earlier backups; {reason}",
    "encryption": "backups stay encrypted, but this node lacks --backup-recipient, so {reason}",
}
STEPS = tuple(_MESSAGES)
"""What can fail. ``folder`` is the listing, and ``location`` is recognizing the location."""


class BackupFailures:
    """The current backup failures of one node."""

    def __init__(
        self, events: EventLog, location: str, clock: Callable[[], float] = time.time
    ) -> None:
        self._events = events
        self._location = location
        self._clock = clock
        self.current: dict[str, str] = {}  # the message, by step
        self._logged_reasons: dict[str, str] = {}
        self.failed_at = dict.fromkeys(STEPS, 0.0)  # Unix time of each step's last failure

    def record_failure(
        self, step: str, reason: str, output: str = "", *, is_silent: bool = False
    ) -> None:
        """Record a failure. It is logged again only if ``reason`` changes; ``output`` may vary."""
        self.failed_at[step] = self._clock()
        if self._logged_reasons.get(step) != reason:
            details = f"{reason}: {output}" if output else reason
            message = _MESSAGES[step].format(location=self._location, reason=details)
            self.current[step] = message
            if not is_silent:
                self._logged_reasons[step] = reason
                self._events.emit("snapshot", message, logging.WARNING, backup_step=step)

    def record_success(self, step: str) -> bool:
        """Clear the step's failure; return whether one was logged."""
        self.current.pop(step, None)
        return self._logged_reasons.pop(step, None) is not None

    def clear(self) -> None:
        """Clear backup and command failures, because this node has nothing left to retry."""
        for step in ("backup", "command"):
            self.record_success(step)

    def __str__(self) -> str:
        """Return all current failures on one line, or an empty string."""
        return "; ".join(self.current.values())
