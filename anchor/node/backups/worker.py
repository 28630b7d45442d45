"""The process that writes one backup and runs the post-backup command. ``launcher.py`` starts it.

It reads a :class:`Task` as one line of JSON and writes reports as JSON lines, about one per second
while it makes progress. It exits when its stdin closes, so it never outlives the node.
"""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import sys
import threading
import time
from dataclasses import asdict, dataclass
from hashlib import sha256
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any

from anchor.storage.backup.writer import Backup
from anchor.storage.errors import StorageError
from anchor.storage.log.stable import Identity
from anchor.storage.state.database import RocksState
from anchor.system import gc_tuning
from anchor.system.fsync import atomic_write, sync

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from typing import BinaryIO

    from anchor.storage.backup.file_format import BackupHeader

WRITEBACK_BYTES = 1 << 20
"""Bytes per writeback.

Larger bursts would delay log syncs on the same disk. So would an fsync after each one, because
fsyncs wait for each other.
"""
MAX_CPU_SHARE = 0.05
"""The limit as a fraction of one core, even if the core is idle.

A container's CPU quota counts all priorities together, and the node needs that quota. A million
keys take a minute or two.
"""
REPORT_SECONDS = 1.0
OUTPUT_BYTES = 4096  # how much of the end of the command's output is kept


@dataclass(frozen=True, slots=True)
class Task:
    """The worker's input. If ``state`` is empty, the backup exists and only the command is run."""

    directory: str
    name: str
    marker: str  # a file that exists until the command has succeeded
    command: tuple[str, ...] = ()
    command_timeout_seconds: float = 3600.0
    state: str = ""
    cluster_id: str = ""
    node_id: str = ""
    created: str = ""
    version: str = ""
    # ``reserve_bytes`` must stay free on the file system of the data directory.
    data_directory: str = ""
    reserve_bytes: int = 0
    leftovers: tuple[str, ...] = ()  # file names to delete before the backup
    expired: tuple[str, ...] = ()  # file names to delete after it

    @property
    def path(self) -> Path:
        """The absolute path of the backup file."""
        return Path(self.directory, self.name).absolute()

    def encode(self) -> bytes:
        """Return the task as one line of JSON."""
        return json.dumps(asdict(self)).encode() + b"\n"


class TaskError(Exception):
    """A step failed. ``reason`` is the same on each attempt; ``output`` holds details that vary."""

    def __init__(self, reason: str, output: str = "") -> None:
        super().__init__(reason)
        self.output = output


class ProgressReporter:
    """Calls ``report`` at most once every ``REPORT_SECONDS``."""

    def __init__(self, report: Callable[..., None]) -> None:
        self.report = report
        self._next_report_at = 0.0

    def __call__(self) -> None:
        """Record that some work was done."""
        if time.monotonic() >= self._next_report_at:
            self._next_report_at = time.monotonic() + REPORT_SECONDS
            self.report()


class CpuLimiter:
    """Limits this process to ``MAX_CPU_SHARE`` of one core."""

    def __init__(self) -> None:
        self._reset()

    def _reset(self) -> None:
        self._started_at, self._cpu_seconds = time.monotonic(), time.process_time()

    def __call__(self) -> None:
        """Sleep long enough to stay within the limit. Time spent waiting for the CPU counts."""
        used = time.process_time() - self._cpu_seconds
        pause_seconds = self._started_at + used / MAX_CPU_SHARE - time.monotonic()
        if pause_seconds > 0:
            time.sleep(pause_seconds)
        self._reset()


def run_task(task: Task, report: Callable[..., None]) -> None:
    """Run the task and report the result. File and command errors are reported, not raised."""
    progress = ProgressReporter(report)
    step, retention_error = "backup", None
    try:
        if task.state:
            report(made=create_backup(task, progress))
            retention_error = delete_expired(task)
        step = "command"
        if task.command:
            run_command(task, progress)
            delete_files(task.directory, (task.marker,))
        step = "backup"
        if retention_error is not None:
            raise retention_error
        report(done=True)
    except OSError as error:
        report(failed=step, reason=error.strerror or str(error), output=str(error.filename or ""))
    except StorageError as error:
        report(failed=step, reason="the data is unreadable or corrupt", output=str(error))
    except TaskError as error:
        report(failed=step, reason=str(error), output=error.output)


# --------------------------------------------------------------------- the backup


def create_backup(task: Task, progress: ProgressReporter) -> dict[str, int]:
    """Write the backup, verify it and rename it into place; return its size and log index."""
    delete_files(task.directory, task.leftovers)
    with atomic_write(task.path) as file:
        header, written = write_backup(task, file, progress)
        progress.report(read=True)  # the node can release the snapshot
        verify(Path(file.name), written, progress)
        if task.command:
            Path(task.directory, task.marker).touch()
    return {"size_bytes": task.path.stat().st_size, "index": header.last_included_index}


def delete_expired(task: Task) -> TaskError | None:
    """Delete expired backups. A failure is returned, because the new backup is still valid."""
    try:
        delete_files(task.directory, task.expired)
    except OSError as error:
        return TaskError("older backups cannot be removed", str(error))
    return None


def delete_files(directory: str, names: Iterable[str]) -> None:
    """Delete the files, ignoring those that another node has already deleted."""
    for name in names:
        Path(directory, name).unlink(missing_ok=True)


def write_backup(
    task: Task, file: BinaryIO, progress: ProgressReporter
) -> tuple[BackupHeader, bytes]:
    """Write the state to the file and sync it; return the header and the file's SHA-256."""
    path = Path(task.state)
    state = RocksState(path, read_only=True)
    identity = Identity(task.node_id, 0, task.cluster_id)
    try:
        backup = Backup(state, identity, created=task.created, version=task.version)
        try:
            written = _copy(backup, file, task, progress)
        finally:
            backup.close()
    finally:
        state.close()
        for info_log in path.glob("LOG*"):  # RocksDB's info logs
            info_log.unlink(missing_ok=True)
    return backup.header, written


def _copy(backup: Backup, file: BinaryIO, task: Task, progress: ProgressReporter) -> bytes:
    written = sha256()
    shares_data_disk = os.fstat(file.fileno()).st_dev == Path(task.data_directory).stat().st_dev
    unflushed_bytes = WRITEBACK_BYTES
    limit_cpu = CpuLimiter()
    while chunk := backup.read():
        if unflushed_bytes >= WRITEBACK_BYTES:
            unflushed_bytes = 0
            if shares_data_disk:
                _check_free_space(file, task.reserve_bytes + WRITEBACK_BYTES)
            file.flush()
            _release_page_cache(file)
        file.write(chunk)
        written.update(chunk)
        unflushed_bytes += len(chunk)
        progress()
        limit_cpu()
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
    with path.open("rb") as file:
        while chunk := file.read(WRITEBACK_BYTES):
            actual.update(chunk)
            progress()
            touch()
            limit_cpu()
        _release_page_cache(file)
    if actual.digest() != written:
        raise TaskError("verification failed: the file differs from what was written")


def _touch(path: Path) -> None:
    with contextlib.suppress(OSError):  # some file systems do not allow it
        os.utime(path)


# --------------------------------------------------------------------- the command


def run_command(task: Task, progress: ProgressReporter) -> None:
    """Run the command with the backup's path as its last argument. Raises TaskError or OSError."""
    name = task.command[0]
    try:
        process = subprocess.Popen(  # noqa: S603 - the command that the operator configured
            [*task.command, str(task.path)],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            process_group=0,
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


# --------------------------------------------------------------------- the process


def main() -> None:
    """Read a task from stdin and run it."""
    gc_tuning.raise_threshold()
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    fields = json.loads(sys.stdin.buffer.readline())
    threading.Thread(target=_exit_on_stdin_eof, daemon=True).start()
    raise_oom_score()
    os.umask(0o077)  # a backup is as sensitive as the data directory

    def report(**values: Any) -> None:  # noqa: ANN401 - JSON
        sys.stdout.write(f"{json.dumps(values)}\n")
        sys.stdout.flush()

    run_task(Task(**fields), report)


def raise_oom_score() -> None:
    """Make the OOM killer choose this process before the node."""
    with contextlib.suppress(OSError):  # only Linux has it
        Path("/proc/self/oom_score_adj").write_text("1000")


def _exit_on_stdin_eof() -> None:
    while os.read(0, 1):
        pass
    os.kill(os.getpid(), signal.SIGTERM)


if __name__ == "__main__":
    main()
