"""The backup schedule: polls the backup directory, starts due backups and reports the results."""

from __future__ import annotations

import logging
import time
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, Any

import gevent

from anchor.node.backups.assignment import Turns
from anchor.node.backups.directory import Contents, look_into, mark_of, name_of
from anchor.node.backups.failures import Troubles
from anchor.node.backups.launcher import Maker, MakingError
from anchor.node.backups.worker import Task
from anchor.storage import DiskFullError
from anchor.storage.snapshots import STATE
from anchor.system import aligned_timers

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.backups.directory import BackupFile
    from anchor.node.dependencies import Parts
    from anchor.node.node import Node

CHECK_SECONDS = 1.0  # interval between checks for a due backup
LOOK_SECONDS = 60.0  # interval between directory listings
ANSWER_SECONDS = 30.0  # timeout of one listing
RETRY_SECONDS, RETRY_SECONDS_MAX = 60.0, 900.0
COMMAND_SECONDS = 3600.0
MAX_CLOCK_SKEW_SECONDS = 600.0  # between nodes that share a directory


class Archivist:
    """Takes scheduled backups if a directory is configured. Start ``run`` in its own greenlet."""

    def __init__(self, node: Node, parts: Parts) -> None:
        self.options = options = parts.backups
        self.troubles = Troubles(parts.events, options.folder)
        self._node = node
        self._parts = parts
        self._turns = Turns(node, parts.transport, options.every_seconds)
        self._maker = Maker()
        self._looking: Any = None  # the listing that is running in a native thread
        self._contents = Contents()
        self._look_at = self._again_at = 0.0
        self._pause_seconds = RETRY_SECONDS

    @property
    def newest(self) -> BackupFile | None:
        """The newest finished backup in the last directory listing."""
        return self._contents.newest(time.time())

    def run(self) -> None:
        """Run the schedule forever. Returns at once if no directory is configured."""
        while self.options.folder is not None:
            gevent.sleep(aligned_timers.until(CHECK_SECONDS))
            if self._node.cluster_id:
                self._check()

    def _check(self) -> None:
        if time.monotonic() >= self._look_at and not self._look():
            return
        if self._find_due() is None:
            self.troubles.are_over()
            return
        if time.monotonic() < self._again_at:
            return
        if not self._look():  # another node may have taken the backup meanwhile
            return
        task = self._find_due()
        if task is None:
            return
        try:
            task()
        except MakingError as failure:
            self.troubles.failed(failure.step, str(failure), failure.said)
            self._again_at = time.monotonic() + min(self._pause_seconds, self.options.every_seconds)
            self._pause_seconds = min(2 * self._pause_seconds, RETRY_SECONDS_MAX)
        else:
            self._pause_seconds = RETRY_SECONDS
        self._look()

    def _find_due(self) -> Callable[[], None] | None:
        """Return the job that this node should run now, if any."""
        newest = self.newest
        if self._turns.is_due(self._contents, time.time()):
            return self._make
        if newest is not None and newest.awaits_command and self.options.command:
            is_own = newest.node_id == self._node.member_id
            return partial(self._run_command, newest) if is_own else None
        return None

    # ----------------------------------------------------------------- listing the directory

    def _look(self) -> bool:
        """List the directory; return False if it is unreadable or read-only."""
        node, folder = self._node, self.options.folder
        assert folder is not None  # noqa: S101 - ``run`` has checked it
        if self._looking is None:
            call = partial(_outcome, look_into, folder, node.cluster_id, node.member_id)
            self._looking = gevent.get_hub().threadpool.spawn(call)
        self._looking.wait(ANSWER_SECONDS)
        self._look_at = time.monotonic() + min(LOOK_SECONDS, self.options.every_seconds)
        if not self._looking.ready():
            self.troubles.failed("folder", "it does not respond")
            return False
        found, self._looking = self._looking.get(), None
        if isinstance(found, OSError):
            cure = "; create or mount it" if isinstance(found, FileNotFoundError) else ""
            self.troubles.failed("folder", f"{found.strerror or found}{cure}")
            return False
        self._note_contents(found)
        if self.troubles.worked("folder"):
            self._parts.events.say("snapshot", f"the backup directory {folder} is usable again")
        return True

    def _note_contents(self, found: Contents) -> None:
        """Store the listing, and log backups that are newly found with a date in the future."""
        earlier = self._contents
        latest = time.time() + min(MAX_CLOCK_SKEW_SECONDS, self.options.every_seconds)
        self._contents = found.with_misdated(earlier, latest)
        if new := self._contents.misdated - earlier.misdated:
            warning = (
                f"found backups that are dated in the future ({len(new)}, up to {max(new)}); they "
                "count as the oldest and are deleted first. Check the clocks of all nodes"
            )
            self._parts.events.say("snapshot", warning, logging.WARNING)

    # ----------------------------------------------------------------- running tasks

    def _make(self) -> None:
        """Take a backup, apply retention and run the post-backup command. Raises BackupError."""
        options, node = self.options, self._node
        began, now = time.monotonic(), datetime.now(UTC)
        try:
            held = node.snapshots.take()
        except DiskFullError as error:
            raise MakingError("backup", str(error)) from None
        with held:
            name = name_of(node.cluster_id, node.member_id, now)
            # After the clock was set back, the new backup can have the name of an old one.
            own = (name, mark_of(name))
            superfluous = [
                old for old in self._contents.superfluous(options.keep) if old not in own
            ]
            task = Task(
                str(options.folder),
                name,
                mark_of(name),
                options.command,
                COMMAND_SECONDS,
                state=str(held.snapshot.path / STATE),
                cluster_id=node.cluster_id,
                node_id=node.member_id,
                created=now.strftime("%Y-%m-%dT%H:%M:%SZ"),
                version=self._parts.version,
                data=str(self._parts.directory.path),
                reserve_bytes=2 * node.space.reserve_bytes,
                unfinished=self._contents.unfinished,
                superfluous=tuple(superfluous),
            )

            def hear(facts: dict[str, Any]) -> None:
                if facts.get("read"):
                    held.release()
                elif "made" in facts:
                    self._made(task, time.monotonic() - began, **facts["made"])

            self._maker.do(task, hear)
        self.troubles.worked("command")

    def _made(self, task: Task, seconds: float, size_bytes: int, index: int) -> None:
        self.troubles.worked("backup")
        what = f"backed up all data as of entry {index} to {task.path} in {seconds:.1f} s"
        self._parts.events.say("snapshot", what, backup=str(task.path), size_bytes=size_bytes)

    def _run_command(self, newest: BackupFile) -> None:
        """Retry the post-backup command for the newest backup. Raises BackupError."""
        name = newest.path.name
        options = self.options
        task = Task(str(options.folder), name, mark_of(name), options.command, COMMAND_SECONDS)
        self._maker.do(task, lambda _facts: None)
        self.troubles.worked("command")
        self._parts.events.say("snapshot", f"ran {options.command[0]} after {newest.path}")


def _outcome(look: Callable[..., Contents], *arguments: Any) -> Contents | OSError:  # noqa: ANN401
    """Return an OSError instead of raising it, because gevent's thread pool would print it."""
    try:
        return look(*arguments, time.time())
    except OSError as error:
        return error
