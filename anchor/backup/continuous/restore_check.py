"""Schedules the check that the archive restores, and runs ``restore_worker.py`` for it.

The node that writes the marker runs the check, and puts the result into the marker. So all nodes of
a location report the same result, and a restart neither repeats nor forgets it.
"""

from __future__ import annotations

import logging
import math
import shutil
import time
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

import gevent

from anchor.backup.timelines import Marker
from anchor.storage.directory import RESTORE_CHECK_DIRECTORY
from anchor.system.child_process import Worker, WorkerError, WorkerTimeoutError
from anchor.system.file_status import exists

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.backup.continuous.backlog import StateSample
    from anchor.backup.scheduled.host import Host
    from anchor.documents.status import RestoreCheck as RestoreCheckStatus

RETRY_SECONDS = 600.0  # after a failure, unless the interval is shorter
PROGRESS_TIMEOUT_SECONDS = 900.0  # the process retries for 5 minutes


class RestoreCheck:
    """One check at a time: it is ``planned`` for an entry, started, and its result is collected."""

    def __init__(self, host: Host, take_backup: Callable[[], None]) -> None:
        """``take_backup`` is called once if a failure lasts, to replace the damaged objects."""
        self._host = host
        self._take_backup = take_backup
        self._repair_at: float | None = None  # None unless the last check has failed
        self._interval_seconds = host.backups.verify_interval_seconds
        self._scratch = host.directory.path / RESTORE_CHECK_DIRECTORY
        self._run: gevent.Greenlet[..., None] | None = None
        self.planned: StateSample | None = None  # the state to restore, once it is archived
        self.result: dict[str, Any] = {}  # the fields of the marker that have not been written yet

    def status(self, marker: Marker | None) -> RestoreCheckStatus | None:
        """Return the field ``archive.restore_check`` of ``GET /status``."""
        if not self._interval_seconds:
            return None
        marker = marker or Marker()
        seconds = marker.passed_ms / 1000
        passed = datetime.fromtimestamp(seconds, UTC).isoformat(timespec="seconds")
        return {
            "time": passed if seconds else None,
            "age_seconds": round(time.time() - seconds) if seconds else None,
            "method": marker.passed_method or None,
            "note": marker.passed_note or None,
            "failure": marker.check_failure or None,
            "interval_seconds": self._interval_seconds,
        }

    def is_due(self, marker: Marker) -> bool:
        """Return whether a check should be planned. A time in the future is a wrong clock's."""
        if not self._interval_seconds or self.planned or self.result or self._run:
            return False
        seconds = min(self._interval_seconds, RETRY_SECONDS if marker.check_failure else math.inf)
        return abs(time.time() - marker.checked_ms / 1000) >= seconds

    def can_start(self, archived_index: int) -> bool:
        """Return whether a check is planned, and its entry is archived."""
        return self.planned is not None and self.planned.log_index <= archived_index

    def start(self, timeline: str) -> None:
        """Start the planned check in the background."""
        assert self.planned is not None  # noqa: S101 - the caller has waited for its upload
        self.planned, self._run = None, gevent.spawn(self._check, timeline, self.planned)

    def cancel(self) -> None:
        """Abandon the check, and its result."""
        if self._run is not None:
            self._run.kill(block=False)
        self.planned, self.result = None, {}

    def remove_scratch(self) -> None:
        """Delete the restored state, which a crash may have left too. Blocks this greenlet."""
        if exists(self._scratch):
            gevent.get_hub().threadpool.apply(shutil.rmtree, (self._scratch, True))

    def _check(self, timeline: str, sample: StateSample) -> None:
        try:
            outcome = self._execute(timeline, sample)
        finally:
            self.remove_scratch()
        now_ms, location = math.floor(time.time() * 1000), self._host.backups.location
        if failure := outcome.get("failure"):
            self.result = {"checked_ms": now_ms, "check_failure": failure}
            message = f"the restore check of {location} failed: {failure}"
            self._host.events.emit("snapshot", message, logging.WARNING)
            self._repair_at = self._repair_at or time.monotonic() + RETRY_SECONDS
            if time.monotonic() >= self._repair_at:
                self._repair_at = math.inf
                self._take_backup()
        elif method := outcome.get("method"):  # otherwise retention has overtaken the check
            self._repair_at = None
            self.result = {"checked_ms": now_ms, "check_failure": "", "passed_ms": now_ms}
            self.result |= {"passed_method": method, "passed_note": outcome["note"]}
            message = f"the restore check of {location} passed at entry {sample.log_index}"
            self._host.events.emit("snapshot", ": ".join(filter(None, (message, outcome["note"]))))

    def _execute(self, timeline: str, sample: StateSample) -> dict[str, str]:
        script = Path(__file__).with_name("restore_worker.py")
        settings = str(self._host.backups.location), str(self._scratch)
        worker = Worker("restore", script, settings, is_background=True)
        reserve_bytes = 2 * self._host.directory.reserve_bytes()
        arguments = timeline, sample.log_index, sample.digest.hex(), reserve_bytes
        try:
            return dict(worker.call("check", arguments, PROGRESS_TIMEOUT_SECONDS))
        except WorkerTimeoutError:
            return {"failure": "it made no progress"}
        except WorkerError as error:
            return {"failure": str(error)}
        finally:
            worker.close(is_hung=True)
            worker.wait_for_exit(1.0)
