"""The process that writes one backup and runs the post-backup command, or reads a location.

``launcher.py`` starts it. It reports about once a second while it makes progress.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import threading
import time
from dataclasses import asdict, replace
from datetime import datetime
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any

from anchor.backup.checksums import write_checksums
from anchor.backup.file_writer import Backup
from anchor.backup.locations import LocationError, Problem, age, open_location
from anchor.backup.locations.backups import Position, backup_name
from anchor.backup.locations.directory import DirectoryLocation
from anchor.backup.scheduled import retention
from anchor.backup.scheduled.listing import list_objects, marker_name, recipients_name
from anchor.backup.scheduled.task import (
    REPORT_SECONDS,
    ProgressReporter,
    Task,
    TaskError,
)
from anchor.backup.scheduled.verified_write import (
    upload,
    write_file,
)
from anchor.security.tls_marker import requires_tls
from anchor.storage.errors import StorageError
from anchor.storage.log.stable import Identity
from anchor.storage.state.database import RocksState
from anchor.system import child_server, gc_tuning, supervisor
from anchor.system.file_status import glob

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.backup.file_format import BackupHeader
    from anchor.backup.locations import Location

OUTPUT_BYTES = 4096  # how much of the end of the command's output is kept


def run_task(task: Task, report: Callable[..., None]) -> None:
    """Run the task and report the result. File and command errors are reported, not raised."""
    progress = ProgressReporter(report)
    step = "backup"
    try:
        location = open_location(task.location)
        if task.state:
            task = create_backup(task, location, progress)
            report(retention=delete_expired(task, location, progress))
        step = "command"
        if task.command:
            run_command(task, progress)
            _record_command(task, location)
        report(done=True)
    except OSError as error:
        report(failed=step, reason=error.strerror or str(error), output=str(error.filename or ""))
    except LocationError as error:
        report(failed=step, reason=error.reason, output=error.address)
    except StorageError as error:
        report(failed=step, reason="the data is unreadable or corrupt", output=str(error))
    except TaskError as error:
        report(failed=step, reason=str(error), output=error.output)


def create_backup(task: Task, location: Location, progress: ProgressReporter) -> Task:
    """Write, verify and report the backup; return the task with the backup's final name."""
    with contextlib.suppress(LocationError):  # the credentials may not allow deletions
        location.delete(*task.leftovers)
    with contextlib.ExitStack() as reading:
        backup = reading.enter_context(_opened_backup(task))
        if task.time_ms:
            task = replace(task, name=_name_with_position(task, backup.header))

        if task.recipients:
            location.replace(recipients_name(task.name, age.fingerprint(task.recipients)), b"")

        def content() -> Iterator[bytes]:
            yield from iter(backup.read, b"")
            reading.close()
            progress.report(read=True)  # the node can release the snapshot

        chunks = age.encrypt(content(), task.recipients)
        if isinstance(location, DirectoryLocation):
            size_bytes, checksum = write_file(task, location, chunks, progress)
        else:
            size_bytes, checksum = upload(task, location, chunks, progress)
    index = backup.header.last_included_index
    if task.time_ms and task.recipients:
        write_checksums(location, task.timeline, index + 1, {task.name: checksum.hex()})
    progress.report(made={"address": task.address, "size_bytes": size_bytes, "index": index})
    return task


def delete_expired(task: Task, location: Location, progress: ProgressReporter) -> str:
    """Apply retention; return the reason if that fails. The new backup is valid all the same."""
    # After the clock was set back, the new backup can have the name of an old one.
    record = recipients_name(task.name, age.fingerprint(task.recipients))
    own = task.name, marker_name(task.name), record
    expired = [name for name in task.expired if name not in own]
    try:
        location.delete(*expired)
        retention.delete_unneeded_segments(location, task.timeline, task.node_id, progress)
    except LocationError as error:
        # Without expired backups, a lifecycle rule has taken over retention.
        return "" if error.problem is Problem.DENIED and not expired else error.reason
    except OSError as error:
        return error.strerror or str(error)
    return ""


@contextlib.contextmanager
def _opened_backup(task: Task) -> Iterator[Backup]:
    path = Path(task.state)
    state = RocksState(path, read_only=True)
    identity = Identity(task.node_id, 0, task.cluster_id)
    try:
        backup = Backup(
            state,
            identity,
            created=task.created,
            version=task.version,
            requires_tls=requires_tls(Path(task.data_directory)),
        )
        with contextlib.closing(backup):
            yield backup
    finally:
        state.close()
        for info_log in glob(path, "LOG*"):  # RocksDB's info logs
            info_log.unlink(missing_ok=True)


def _name_with_position(task: Task, header: BackupHeader) -> str:
    position = Position(header.last_included_index, header.revision or 0, task.time_ms)
    started_at, encrypted = datetime.fromisoformat(task.created), bool(task.recipients)
    return backup_name(task.timeline, task.node_id, started_at, position, encrypted=encrypted)


def run_command(task: Task, progress: ProgressReporter) -> None:
    """Run the command, ending with the backup's address. Raises TaskError or OSError."""
    name = task.command[0]
    try:
        process = subprocess.Popen(  # noqa: S603 - the command that the operator configured
            [*task.command, task.address],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            process_group=0,
            preexec_fn=supervisor.restore_signals,  # noqa: PLW1509 - it takes no lock
        )
    except OSError as error:
        raise TaskError(f"{name} cannot be started: {error.strerror or error}") from None
    output = _OutputTail(process.stdout)
    # From here on, SIGTERM must also kill the command. Until now it kept its default action, which
    # works even while the process is blocked on a file system.
    previous_handler = signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    try:
        code = _wait_for_exit(process, task.command_timeout_seconds, progress)
    finally:
        if process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
        signal.signal(signal.SIGTERM, previous_handler)
    if code is None:
        raise TaskError(
            f"{name} took longer than {task.command_timeout_seconds:g} s", output.text()
        )
    if code:
        outcome = f"exited with {code}" if code > 0 else f"was killed by signal {-code}"
        raise TaskError(f"{name} {outcome}", output.text())


def _record_command(task: Task, location: Location) -> None:
    """Record that the command has succeeded."""
    try:
        location.delete(marker_name(task.name))
    except LocationError:
        location.replace(marker_name(task.name), b"done\n")


def _wait_for_exit(
    process: subprocess.Popen[bytes], seconds: float, progress: ProgressReporter
) -> int | None:
    deadline = time.monotonic() + seconds
    while (left := deadline - time.monotonic()) > 0:
        with contextlib.suppress(subprocess.TimeoutExpired):
            return process.wait(min(left, REPORT_SECONDS))
        progress()
    return None


class _OutputTail:
    """Keeps the last ``OUTPUT_BYTES`` of a command's output."""

    def __init__(self, output: IO[bytes] | None) -> None:
        self._output = output
        self._tail = b""
        self._thread = threading.Thread(target=self._read, daemon=True)
        self._thread.start()

    def _read(self) -> None:
        assert self._output is not None  # noqa: S101 - the command was started with a pipe
        with self._output as output:
            while chunk := os.read(output.fileno(), OUTPUT_BYTES):
                self._tail = (self._tail + chunk)[-OUTPUT_BYTES:]

    def text(self) -> str:
        """Return the output as one line, without waiting for children that keep the pipe open."""
        self._thread.join(REPORT_SECONDS)
        return " ".join(self._tail.decode(errors="replace").split())


class Service:
    """The requests of ``launcher.py``."""

    def __init__(self, address: str) -> None:
        self._address = address

    def run(self, fields: dict[str, Any]) -> None:
        """Run a :class:`Task`."""
        run_task(Task(**fields), child_server.report)

    def list(self) -> None:
        """Report each backup and hidden file in S3."""
        from anchor.backup.locations.s3 import S3Location  # noqa: PLC0415 - loads obstore

        for stored in list_objects(S3Location(self._address)):
            child_server.report(**asdict(stored))

    def probe(self) -> None:
        """Return once the directory's file system has responded. NFS does not cache this call."""
        with contextlib.suppress(OSError):
            os.statvfs(self._address)


if __name__ == "__main__":
    gc_tuning.raise_threshold()
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    os.umask(0o077)  # a backup is as sensitive as the data directory
    child_server.volunteer_for_oom_killer()
    child_server.serve(Service, LocationError, lambda error: {"reason": error.reason})
