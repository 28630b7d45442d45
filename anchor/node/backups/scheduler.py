"""The backup schedule: polls the backup directory, starts due backups and reports the results."""

from __future__ import annotations

import logging
import time
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, Any

import gevent

from anchor.node.backups.assignment import BackupAssignment
from anchor.node.backups.directory import BackupListing, backup_name, list_backups, marker_name
from anchor.node.backups.failures import BackupFailures
from anchor.node.backups.launcher import BackupError, BackupLauncher
from anchor.node.backups.worker import Task
from anchor.storage import DiskFullError
from anchor.storage.snapshots.store import STATE
from anchor.system import aligned_timers

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from anchor.node.backups.directory import BackupFile
    from anchor.node.dependencies import NodeDependencies
    from anchor.node.diskspace.monitor import DiskSpaceMonitor
    from anchor.node.snapshots.snapshots import SnapshotManager

CHECK_SECONDS = 1.0  # interval between checks for a due backup
LIST_INTERVAL_SECONDS = 60.0  # interval between directory listings
LIST_TIMEOUT_SECONDS = 30.0  # timeout of one listing
RETRY_SECONDS, MAX_RETRY_SECONDS = 60.0, 900.0
COMMAND_TIMEOUT_SECONDS = 3600.0
MAX_CLOCK_SKEW_SECONDS = 600.0  # between nodes that share a directory


class BackupScheduler:
    """Takes scheduled backups if a directory is configured. Start ``run`` in its own greenlet."""

    def __init__(
        self,
        deps: NodeDependencies,
        snapshots: SnapshotManager,
        space: DiskSpaceMonitor,
        is_up_to_date: Callable[[], bool],
    ) -> None:
        self.options = options = deps.backups
        self.failures = BackupFailures(deps.events, options.location)
        self._snapshots = snapshots
        self._space = space
        self._deps = deps
        self._assignment = BackupAssignment(
            deps.raft, deps.transport, is_up_to_date, options.interval_seconds
        )
        self._launcher = BackupLauncher()
        self._pending_listing: Any = None  # the listing that is running in a native thread
        self._listing = BackupListing()
        self._next_listing_at = self._retry_at = 0.0
        self._backoff_seconds = RETRY_SECONDS

    @property
    def newest(self) -> BackupFile | None:
        """The newest finished backup in the last directory listing."""
        return self._listing.newest(time.time())

    @property
    def _cluster_id(self) -> str:
        return self._deps.directory.identity.cluster_id

    def run(self) -> None:
        """Run the schedule forever. Returns at once if no directory is configured."""
        while self.options.location is not None:
            gevent.sleep(aligned_timers.until(CHECK_SECONDS))
            if self._cluster_id:
                self._check()

    def _check(self) -> None:
        if time.monotonic() >= self._next_listing_at and not self._refresh_listing():
            return
        if self._due_job() is None:
            self.failures.clear()
            return
        if time.monotonic() < self._retry_at:
            return
        if not self._refresh_listing():  # another node may have taken the backup meanwhile
            return
        job = self._due_job()
        if job is None:
            return
        try:
            job()
        except BackupError as failure:
            self.failures.record_failure(failure.step, str(failure), failure.output)
            self._retry_at = time.monotonic() + min(
                self._backoff_seconds, self.options.interval_seconds
            )
            self._backoff_seconds = min(2 * self._backoff_seconds, MAX_RETRY_SECONDS)
        else:
            self._backoff_seconds = RETRY_SECONDS
        self._refresh_listing()

    def _due_job(self) -> Callable[[], None] | None:
        """Return the job that this node should run now, if any."""
        newest = self.newest
        if self._assignment.is_due(self._listing, time.time()):
            return self._take_backup
        if newest is not None and newest.command_pending and self.options.command:
            is_own = newest.node_id == self._deps.raft.id
            return partial(self._run_command, newest) if is_own else None
        return None

    # ----------------------------------------------------------------- listing the directory

    def _refresh_listing(self) -> bool:
        """List the directory; return False if it is unreadable or read-only."""
        directory = self.options.location
        assert directory is not None  # noqa: S101 - ``run`` has checked it
        if self._pending_listing is None:
            call = partial(_list_or_error, directory, self._cluster_id, self._deps.raft.id)
            self._pending_listing = gevent.get_hub().threadpool.spawn(call)
        self._pending_listing.wait(LIST_TIMEOUT_SECONDS)
        self._next_listing_at = time.monotonic() + min(
            LIST_INTERVAL_SECONDS, self.options.interval_seconds
        )
        if not self._pending_listing.ready():
            self.failures.record_failure("folder", "it does not respond")
            return False
        listing, self._pending_listing = self._pending_listing.get(), None
        if isinstance(listing, OSError):
            hint = "; create or mount it" if isinstance(listing, FileNotFoundError) else ""
            self.failures.record_failure("folder", f"{listing.strerror or listing}{hint}")
            return False
        self._store_listing(listing)
        if self.failures.record_success("folder"):
            self._deps.events.emit("snapshot", f"the backup directory {directory} is usable again")
        return True

    def _store_listing(self, listing: BackupListing) -> None:
        """Store the listing, and log backups that are newly found with a date in the future."""
        earlier = self._listing
        latest = time.time() + min(MAX_CLOCK_SKEW_SECONDS, self.options.interval_seconds)
        self._listing = listing.with_misdated(earlier, latest)
        if new := self._listing.misdated - earlier.misdated:
            warning = (
                f"found backups that are dated in the future ({len(new)}, up to {max(new)}); they "
                "count as the oldest and are deleted first. Check the clocks of all nodes"
            )
            self._deps.events.emit("snapshot", warning, logging.WARNING)

    # ----------------------------------------------------------------- running tasks

    def _take_backup(self) -> None:
        """Take a backup, apply retention and run the post-backup command. Raises BackupError."""
        options = self.options
        started_at, now = time.monotonic(), datetime.now(UTC)
        try:
            held = self._snapshots.take()
        except DiskFullError as error:
            raise BackupError("backup", str(error)) from None
        with held:
            name = backup_name(self._cluster_id, self._deps.raft.id, now)
            # After the clock was set back, the new backup can have the name of an old one.
            own_names = (name, marker_name(name))
            expired = [
                old for old in self._listing.expired_names(options.keep) if old not in own_names
            ]
            task = Task(
                str(options.location),
                name,
                marker_name(name),
                options.command,
                COMMAND_TIMEOUT_SECONDS,
                state=str(held.snapshot.path / STATE),
                cluster_id=self._cluster_id,
                node_id=self._deps.raft.id,
                created=now.strftime("%Y-%m-%dT%H:%M:%SZ"),
                version=self._deps.version,
                data_directory=str(self._deps.directory.path),
                reserve_bytes=2 * self._space.reserve_bytes,
                leftovers=self._listing.leftovers,
                expired=tuple(expired),
            )

            def on_report(report: dict[str, Any]) -> None:
                if report.get("read"):
                    held.release()
                elif "made" in report:
                    self._on_backup_written(task, time.monotonic() - started_at, **report["made"])

            self._launcher.run(task, on_report)
        self.failures.record_success("command")

    def _on_backup_written(self, task: Task, seconds: float, size_bytes: int, index: int) -> None:
        self.failures.record_success("backup")
        message = f"backed up all data as of entry {index} to {task.path} in {seconds:.1f} s"
        self._deps.events.emit("snapshot", message, backup=str(task.path), size_bytes=size_bytes)

    def _run_command(self, newest: BackupFile) -> None:
        """Retry the post-backup command for the newest backup. Raises BackupError."""
        name = newest.path.name
        options = self.options
        task = Task(
            str(options.location),
            name,
            marker_name(name),
            options.command,
            COMMAND_TIMEOUT_SECONDS,
        )
        self._launcher.run(task, lambda _facts: None)
        self.failures.record_success("command")
        self._deps.events.emit("snapshot", f"ran {options.command[0]} after {newest.path}")


def _list_or_error(directory: Path, cluster_id: str, node_id: str) -> BackupListing | OSError:
    """Return an OSError instead of raising it, because gevent's thread pool would print it."""
    try:
        return list_backups(directory, cluster_id, node_id, time.time())
    except OSError as error:
        return error
