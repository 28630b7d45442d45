"""Checks whether a restore without options would choose this cluster's history in the location.

The restore check cannot tell, because it names its own timeline. This check runs the code with
which a restore chooses, in a child process, and only if there may be several histories.
"""

from __future__ import annotations

import time
from contextlib import closing, suppress
from pathlib import Path
from typing import TYPE_CHECKING

import gevent

from anchor.system.child_process import Worker, WorkerError

if TYPE_CHECKING:
    from anchor.backup.scheduled.listing import BackupListing

# Another cluster may write at any time, but most likely soon after it has appeared.
MIN_INTERVAL_SECONDS, MAX_INTERVAL_SECONDS = 10.0, 900.0
TIMEOUT_SECONDS = 300.0


class ChoiceCheck:
    """``problem`` is why a restore would ask or choose another history, and otherwise empty."""

    def __init__(self, address: str) -> None:
        self.problem = ""
        self._address = address
        self._run: gevent.Greenlet[..., None] | None = None
        self._checked: BackupListing | None = None
        self._others: frozenset[str] = frozenset()
        self._interval_seconds, self._due_at = MIN_INTERVAL_SECONDS, 0.0

    def poll(self, timeline: str, listing: BackupListing) -> None:
        """Start a check in the background if one is due."""
        if self._run:
            return
        if listing.other_timelines != self._others:
            self._others = listing.other_timelines
            self._interval_seconds, self._due_at = MIN_INTERVAL_SECONDS, 0.0
        # Ordinary backups have no timelines, so those of a clone look like this cluster's.
        may_branch = len(listing.files) > 1 and not all(each.position for each in listing.files)
        if not (listing.files and (self._others or may_branch)):
            self.problem = ""
        elif time.monotonic() >= self._due_at and (self._others or listing != self._checked):
            self._due_at = time.monotonic() + self._interval_seconds
            self._interval_seconds = min(2 * self._interval_seconds, MAX_INTERVAL_SECONDS)
            self._run = gevent.spawn(self._check, timeline, listing)

    def close(self) -> None:
        """Abandon a running check."""
        if self._run is not None:
            self._run.kill(block=False)

    def _check(self, timeline: str, listing: BackupListing) -> None:
        script = Path(__file__).parents[1] / "replay" / "choice_worker.py"
        worker = Worker("choice", script, [self._address], is_background=True)
        with closing(worker), suppress(WorkerError):  # The listing reports a failing location.
            self.problem = worker.call("check", [timeline], TIMEOUT_SECONDS)
            self._checked = listing
