"""The process that writes one backup and runs the post-backup command, or lists S3.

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
from hashlib import sha256
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any

from anchor.backup.file_writer import Backup
from anchor.backup.locations import LocationError, Problem, age, open_location
from anchor.backup.locations.backups import Position, backup_name
from anchor.backup.locations.directory import DirectoryLocation, sync_location
from anchor.backup.scheduled import retention
from anchor.backup.scheduled.listing import list_objects, marker_name, recipients_name
from anchor.backup.scheduled.task import (
    REPORT_SECONDS,
    CpuLimiter,
    ProgressReporter,
    Task,
    TaskError,
)
from anchor.backup.segment_writer import write_checksums
from anchor.storage.errors import StorageError
from anchor.storage.log.stable import Identity
from anchor.storage.state.database import RocksState
from anchor.system import child_server, gc_tuning, mounts, shared_directory, supervisor
from anchor.system.fsync import sync

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from typing import BinaryIO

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
        backup = Backup(state, identity, created=task.created, version=task.version)
        with contextlib.closing(backup):
            yield backup
    finally:
        state.close()
        for info_log in path.glob("LOG*"):  # RocksDB's info logs
            info_log.unlink(missing_ok=True)


def _name_with_position(task: Task, header: BackupHeader) -> str:
    position = Position(header.last_included_index, header.revision or 0, task.time_ms)
    started_at, encrypted = datetime.fromisoformat(task.created), bool(task.recipients)
    return backup_name(task.timeline, task.node_id, started_at, position, encrypted=encrypted)


# Stores a backup in a directory or in S3, and reads it back.
#
# What was read back is compared with what was written, after any encryption, so no private key is
# needed. A file gets its name only then. An object in S3 has its name at once, and is deleted if
# the comparison fails.

WRITEBACK_BYTES = 1 << 20
"""Bytes per writeback.

Larger bursts would delay log syncs on the same disk. So would an fsync after each one, because
fsyncs wait for each other.
"""
RENEWAL_SECONDS = 60.0  # how often an upload shows other nodes that it makes progress


def write_file(
    task: Task, location: DirectoryLocation, chunks: Iterable[bytes], progress: ProgressReporter
) -> tuple[int, bytes]:
    """Write the backup to a directory; return its size and SHA-256. Raises OSError or TaskError.

    The file is closed before it is read back, because a FUSE mount stores it only then.
    """
    mounts.check_mounted(location.path)
    partial = task.path.with_name(_partial_name(task.name))
    try:
        with os.fdopen(location.create_file(partial), "wb") as file:
            written = _copy(chunks, file, task, progress)
        verify(partial, written, progress)
        if task.command:
            location.replace(marker_name(task.name), b"")
        partial.replace(task.path)
        sync_location(location.path)
    finally:
        partial.unlink(missing_ok=True)
    return task.path.stat().st_size, written


def upload(
    task: Task, location: Location, chunks: Iterable[bytes], progress: ProgressReporter
) -> tuple[int, bytes]:
    """Write the backup to S3; return its size and SHA-256. Raises LocationError or TaskError."""
    written, actual, size_bytes = sha256(), sha256(), 0
    with _announced(location, task.name) as renew:
        if task.command:
            location.replace(marker_name(task.name), b"")
        is_new = location.create(task.name, _paced(chunks, written.update, progress, renew))
        try:
            for chunk in _paced(location.read(task.name), actual.update, progress, renew):
                size_bytes += len(chunk)
            if is_new:
                _compare(actual.digest(), written.digest())
        except (LocationError, TaskError):
            with contextlib.suppress(LocationError):
                location.delete(*[task.name] * is_new)
            raise
    if actual.digest() != written.digest():  # an equal one is from a request that was repeated
        raise TaskError("a backup with the same name exists; check the clock", task.name)
    return size_bytes, written.digest()


def _partial_name(name: str) -> str:
    return f".{name}.{os.getpid()}.part"


@contextlib.contextmanager
def _announced(location: Location, name: str) -> Iterator[Callable[[], None]]:
    """Keep an empty object that stands for the partial file, since an upload is not listed.

    Other nodes then wait for this backup, and keep the segments that it needs. Yields a function
    that renews the object's time when that is due.
    """
    partial, renewed_at = _partial_name(name), time.monotonic()

    def renew() -> None:
        nonlocal renewed_at
        if time.monotonic() >= renewed_at + RENEWAL_SECONDS:
            renewed_at = time.monotonic()
            location.replace(partial, b"")

    location.replace(partial, b"")
    try:
        yield renew
    finally:
        with contextlib.suppress(LocationError):  # the next backup deletes it
            location.delete(partial)


def _paced(
    chunks: Iterable[bytes], on_chunk: Callable[[bytes], None], *signals: Callable[[], None]
) -> Iterator[bytes]:
    """Pass the chunks on within the CPU limit, and signal progress after each."""
    limit_cpu = CpuLimiter()
    for chunk in chunks:
        on_chunk(chunk)
        yield chunk
        for notify in signals:
            notify()
        limit_cpu()


def _compare(actual: bytes, written: bytes) -> None:
    if actual != written:
        raise TaskError("verification failed: the file differs from what was written")


def _copy(chunks: Iterable[bytes], file: BinaryIO, task: Task, progress: ProgressReporter) -> bytes:
    written = sha256()
    shares_data_disk = os.fstat(file.fileno()).st_dev == Path(task.data_directory).stat().st_dev
    unflushed_bytes = WRITEBACK_BYTES
    for chunk in _paced(chunks, written.update, progress):
        if unflushed_bytes >= WRITEBACK_BYTES:
            unflushed_bytes = 0
            if shares_data_disk:
                _check_free_space(file, task.reserve_bytes + WRITEBACK_BYTES)
            file.flush()
            _release_page_cache(file)
        file.write(chunk)
        unflushed_bytes += len(chunk)
    file.flush()
    sync(file.fileno())
    _release_page_cache(file)
    return written.digest()


def _check_free_space(file: BinaryIO, needed: int) -> None:
    disk = os.fstatvfs(file.fileno())
    if disk.f_blocks and disk.f_bavail * disk.f_frsize < needed:
        raise TaskError("not enough free space on the disk that also holds the node's data")


def _release_page_cache(file: IO[bytes]) -> None:
    """Start writeback of dirty pages and drop clean ones from the page cache (Linux only)."""
    if hasattr(os, "posix_fadvise"):
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def verify(path: Path, written: bytes, progress: ProgressReporter) -> None:
    """Read the file back from disk and compare its hash. Raises TaskError on a mismatch.

    The file's modification time is updated meanwhile, to show other nodes that there is progress.
    """
    actual, limit_cpu, touch = sha256(), CpuLimiter(), ProgressReporter(lambda: _touch(path))
    with shared_directory.open_file(path) as file:
        while chunk := file.read(WRITEBACK_BYTES):
            actual.update(chunk)
            progress()
            touch()
            limit_cpu()
        _release_page_cache(file)
    _compare(actual.digest(), written)


def _touch(path: Path) -> None:
    with contextlib.suppress(OSError):  # some file systems do not allow it
        os.utime(path)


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


if __name__ == "__main__":
    gc_tuning.raise_threshold()
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    os.umask(0o077)  # a backup is as sensitive as the data directory
    child_server.volunteer_for_oom_killer()
    child_server.serve(Service, LocationError, lambda error: {"reason": error.reason})
