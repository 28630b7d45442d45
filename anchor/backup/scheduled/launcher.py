"""Runs the backup tasks, the listings of S3 and the probes of directories in child processes."""

from __future__ import annotations

import time
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Any

from anchor.backup.locations import StoredObject
from anchor.backup.scheduled.listing import BackupListing, build_listing
from anchor.system.child_process import Worker, WorkerError, WorkerTimeoutError

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.backup.scheduled.task import Task

PROGRESS_TIMEOUT_SECONDS = 300.0
"""A worker that reports no progress for this long is blocked on a hung location."""
_SCRIPT = Path(__file__).with_name("worker.py")


class BackupError(Exception):
    """A backup task failed in ``step``."""

    def __init__(self, step: str, reason: str, output: str = "") -> None:
        super().__init__(reason)
        self.step = step
        self.output = output  # the last output of the failed process


def run_task(
    task: Task, on_report: Callable[[dict[str, Any]], object] = len, *, is_urgent: bool = False
) -> None:
    """Run the task and pass each progress report to ``on_report``. Raises BackupError."""
    step = "backup" if task.state else "command"

    def follow(report: dict[str, Any]) -> None:
        nonlocal step
        if "failed" in report:
            raise BackupError(report["failed"], report["reason"], report["output"])
        step = "command" if "made" in report else step
        on_report(report)

    try:
        _call("backup", "run", task.location, asdict(task), on_report=follow, is_urgent=is_urgent)
    except WorkerTimeoutError:
        raise BackupError(step, "no progress: the location does not respond") from None
    except WorkerError as error:
        raise BackupError(step, error.reason, error.output) from None


def list_remote_backups(
    address: str, timeline: str, node_id: str, *, is_urgent: bool = False
) -> BackupListing | str:
    """Return the listing, or the reason why there is none."""
    found: list[dict[str, Any]] = []
    try:
        _call("listing", "list", address, on_report=found.append, is_urgent=is_urgent)
    except WorkerError as error:
        return str(error)
    return build_listing([StoredObject(**each) for each in found], timeline, node_id, time.time())


def is_hung(directory: Path, seconds: float) -> bool:
    """Return whether a directory does not respond in time, as on a mount whose server is down."""
    worker = Worker("probe", _SCRIPT, [str(directory)])
    try:
        worker.call("probe", (), seconds)
    except WorkerError as error:
        return isinstance(error, WorkerTimeoutError)
    finally:
        worker.close()
    return False


def _call(
    name: str,
    method: str,
    address: str,
    *arguments: object,
    on_report: Callable[[dict[str, Any]], object],
    is_urgent: bool,
) -> None:
    """An urgent child has the node's priority, so that a busy machine does not delay it."""
    worker = Worker(name, _SCRIPT, [address], is_background=not is_urgent)
    try:
        worker.call(method, arguments, PROGRESS_TIMEOUT_SECONDS, on_report=on_report)
    finally:
        worker.close()
