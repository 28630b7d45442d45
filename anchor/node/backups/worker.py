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
from dataclasses import asdict
from hashlib import sha256
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any

from anchor.frozen import frozen
from anchor.storage.backup import Backup
from anchor.storage.errors import StorageError
from anchor.storage.stable import Identity
from anchor.storage.state import RocksState
from anchor.system import gc_tuning
from anchor.system.fsync import sync, whole_file

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from typing import BinaryIO

    from anchor.storage.backup_format import BackupHeader

PORTION_BYTES = 1 << 20
"""Bytes per writeback.

Larger bursts would delay log syncs on the same disk. So would an fsync after each one, because
fsyncs wait for each other.
"""
PROCESSOR_SHARE = 0.05
"""The limit as a fraction of one core, even if the core is idle.

A container's CPU quota counts all priorities together, and the node needs that quota. A million
keys take a minute or two.
"""
TELL_SECONDS = 1.0
OUTPUT_BYTES = 4096  # how much of the end of the command's output is kept


@frozen
class Task:
    """The worker's input. If ``state`` is empty, the backup exists and only the command is run."""

    folder: str
    name: str
    mark: str  # a file that exists until the command has succeeded
    command: tuple[str, ...] = ()
    command_seconds: float = 3600.0
    state: str = ""
    cluster_id: str = ""
    node_id: str = ""
    created: str = ""
    version: str = ""
    # ``reserve_bytes`` must stay free on the file system of the data directory.
    data: str = ""
    reserve_bytes: int = 0
    unfinished: tuple[str, ...] = ()  # file names to delete before the backup
    superfluous: tuple[str, ...] = ()  # file names to delete after it

    @property
    def path(self) -> Path:
        """The absolute path of the backup file."""
        return Path(self.folder, self.name).absolute()

    def encode(self) -> bytes:
        """Return the task as one line of JSON."""
        return json.dumps(asdict(self)).encode() + b"\n"


class Failed(Exception):
    """A step failed. ``reason`` is the same on each attempt; ``output`` holds details that vary."""

    def __init__(self, why: str, said: str = "") -> None:
        super().__init__(why)
        self.said = said


class Progress:
    """Calls ``report`` at most once every ``REPORT_SECONDS``."""

    def __init__(self, tell: Callable[..., None]) -> None:
        self.tell = tell
        self._next = 0.0

    def __call__(self) -> None:
        """Record that some work was done."""
        if time.monotonic() >= self._next:
            self._next = time.monotonic() + TELL_SECONDS
            self.tell()


class Pace:
    """Limits this process to ``MAX_CPU_SHARE`` of one core."""

    def __init__(self) -> None:
        self._go_on()

    def _go_on(self) -> None:
        self._began, self._used = time.monotonic(), time.process_time()

    def __call__(self) -> None:
        """Sleep long enough to stay within the limit. Time spent waiting for the CPU counts."""
        used = time.process_time() - self._used
        pause_seconds = self._began + used / PROCESSOR_SHARE - time.monotonic()
        if pause_seconds > 0:
            time.sleep(pause_seconds)
        self._go_on()


def do(task: Task, tell: Callable[..., None]) -> None:
    """Run the task and report the result. File and command errors are reported, not raised."""
    progress = Progress(tell)
    step, left_behind = "backup", None
    try:
        if task.state:
            tell(made=make(task, progress))
            left_behind = remove_old(task)
        step = "command"
        if task.command:
            run(task, progress)
            remove(task.folder, (task.mark,))
        step = "backup"
        if left_behind is not None:
            raise left_behind
        tell(done=True)
    except OSError as error:
        tell(failed=step, reason=error.strerror or str(error), output=str(error.filename or ""))
    except StorageError as error:
        tell(failed=step, reason="the data is unreadable or corrupt", output=str(error))
    except Failed as error:
        tell(failed=step, reason=str(error), output=error.said)


# --------------------------------------------------------------------- the backup


def make(task: Task, progress: Progress) -> dict[str, int]:
    """Write the backup, verify it and rename it into place; return its size and log index."""
    remove(task.folder, task.unfinished)
    with whole_file(task.path) as file:
        header, written = write(task, file, progress)
        progress.tell(read=True)  # the node can release the snapshot
        check(Path(file.name), written, progress)
        if task.command:
            Path(task.folder, task.mark).touch()
    return {"size_bytes": task.path.stat().st_size, "index": header.last_included_index}


def remove_old(task: Task) -> Failed | None:
    """Delete expired backups. A failure is returned, because the new backup is still valid."""
    try:
        remove(task.folder, task.superfluous)
    except OSError as error:
        return Failed("older backups cannot be removed", str(error))
    return None


def remove(folder: str, names: Iterable[str]) -> None:
    """Delete the files, ignoring those that another node has already deleted."""
    for name in names:
        Path(folder, name).unlink(missing_ok=True)


def write(task: Task, file: BinaryIO, progress: Progress) -> tuple[BackupHeader, bytes]:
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
        for notes in path.glob("LOG*"):  # RocksDB's info logs
            notes.unlink(missing_ok=True)
    return backup.header, written


def _copy(backup: Backup, file: BinaryIO, task: Task, progress: Progress) -> bytes:
    written = sha256()
    is_beside_data = os.fstat(file.fileno()).st_dev == Path(task.data).stat().st_dev
    portion_bytes = PORTION_BYTES
    pace = Pace()
    while piece := backup.read():
        if portion_bytes >= PORTION_BYTES:
            portion_bytes = 0
            if is_beside_data:
                _check_room(file, task.reserve_bytes + PORTION_BYTES)
            file.flush()
            _pass_on(file)
        file.write(piece)
        written.update(piece)
        portion_bytes += len(piece)
        progress()
        pace()
    file.flush()
    sync(file.fileno())
    _pass_on(file)
    return written.digest()


def _check_room(file: BinaryIO, needed: int) -> None:
    disk = os.fstatvfs(file.fileno())
    if disk.f_blocks and disk.f_bavail * disk.f_frsize < needed:
        raise Failed("not enough free space on the disk that also holds the node's data")


def _pass_on(file: IO[bytes]) -> None:
    """Start writeback of dirty pages and drop clean ones from the page cache (Linux only)."""
    if hasattr(os, "posix_fadvise"):
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def check(path: Path, written: bytes, progress: Progress) -> None:
    """Read the file back from disk and compare its hash. Raises TaskError on a mismatch.

    The file's modification time is updated meanwhile, to show other nodes that there is progress.
    """
    found, pace, show = sha256(), Pace(), Progress(lambda: _touch(path))
    with path.open("rb") as file:
        while piece := file.read(PORTION_BYTES):
            found.update(piece)
            progress()
            show()
            pace()
        _pass_on(file)
    if found.digest() != written:
        raise Failed("verification failed: the file differs from what was written")


def _touch(path: Path) -> None:
    with contextlib.suppress(OSError):  # some file systems do not allow it
        os.utime(path)


# --------------------------------------------------------------------- the command


def run(task: Task, progress: Progress) -> None:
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
        raise Failed(f"{name} cannot be started: {error.strerror or error}") from None
    said = _Tail(process.stdout)
    # From here on, SIGTERM must also kill the command. Until now it kept its default action, which
    # works even while the process is blocked on a file system.
    before = signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    try:
        code = _await_end(process, task.command_seconds, progress)
    finally:
        if process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
        signal.signal(signal.SIGTERM, before)
    if code is None:
        raise Failed(f"{name} took longer than {task.command_seconds:g} s", said.text())
    if code:
        how = f"exited with {code}" if code > 0 else f"was killed by signal {-code}"
        raise Failed(f"{name} {how}", said.text())


def _await_end(process: subprocess.Popen[bytes], seconds: float, progress: Progress) -> int | None:
    ends = time.monotonic() + seconds
    while (left := ends - time.monotonic()) > 0:
        with contextlib.suppress(subprocess.TimeoutExpired):
            return process.wait(min(left, TELL_SECONDS))
        progress()
    return None


class _Tail:
    """Keeps the last ``OUTPUT_BYTES`` of a command's output."""

    def __init__(self, output: IO[bytes] | None) -> None:
        self._output = output
        self._end = b""
        self._thread = threading.Thread(target=self._read, daemon=True)
        self._thread.start()

    def _read(self) -> None:
        assert self._output is not None  # noqa: S101 - the command was started with a pipe
        with self._output as output:
            while piece := os.read(output.fileno(), OUTPUT_BYTES):
                self._end = (self._end + piece)[-OUTPUT_BYTES:]

    def text(self) -> str:
        """Return the output as one line, without waiting for children that keep the pipe open."""
        self._thread.join(TELL_SECONDS)
        return " ".join(self._end.decode(errors="replace").split())


# --------------------------------------------------------------------- the process


def main() -> None:
    """Read a task from stdin and run it."""
    gc_tuning.look_less_often()
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    fields = json.loads(sys.stdin.buffer.readline())
    threading.Thread(target=_end_with_input, daemon=True).start()
    go_first()
    os.umask(0o077)  # a backup is as sensitive as the data directory

    def tell(**facts: Any) -> None:  # noqa: ANN401 - JSON
        sys.stdout.write(f"{json.dumps(facts)}\n")
        sys.stdout.flush()

    do(Task(**fields), tell)


def go_first() -> None:
    """Make the OOM killer choose this process before the node."""
    with contextlib.suppress(OSError):  # only Linux has it
        Path("/proc/self/oom_score_adj").write_text("1000")


def _end_with_input() -> None:
    while os.read(0, 1):
        pass
    os.kill(os.getpid(), signal.SIGTERM)


if __name__ == "__main__":
    main()
