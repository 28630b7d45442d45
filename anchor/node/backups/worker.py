"""Makes one backup, and runs a command after it: a program, started by ``launcher.py``.

It is given a :class:`Task` in JSON, one line, and tells how it goes in such lines, some each second
while it gets on. It ends with its input: whoever started it has ended then, however that happened.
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
"""Goes to the disk at a time. Much at once would hold up who syncs the log there; so would a sync
of ours after each, for one waits for the other."""
PROCESSOR_SHARE = 0.05
"""Of one core, and no more even where it is idle: what a container may use is counted together, at
any priority, and the node needs it. A million keys take a minute or two."""
TELL_SECONDS = 1.0
OUTPUT_BYTES = 4096  # of a command, from its end


@frozen
class Task:
    """What to do. Without a ``state`` the backup is there, and only the command is to be run."""

    folder: str
    name: str
    mark: str  # a file that is there while the command has not been run
    command: tuple[str, ...] = ()
    command_seconds: float = 3600.0
    state: str = ""
    cluster_id: str = ""
    node_id: str = ""
    created: str = ""
    version: str = ""
    # On the disk of this directory so much stays free: the node needs it.
    data: str = ""
    reserve_bytes: int = 0
    unfinished: tuple[str, ...] = ()  # names that are removed before
    superfluous: tuple[str, ...] = ()  # and after

    @property
    def path(self) -> Path:
        """The backup."""
        return Path(self.folder, self.name).absolute()

    def encode(self) -> bytes:
        """Write it as a line."""
        return json.dumps(asdict(self)).encode() + b"\n"


class Failed(Exception):  # noqa: N818 - it says what has
    """It could not be done: why, in words that are the same each time, and what else is known."""

    def __init__(self, why: str, said: str = "") -> None:
        super().__init__(why)
        self.said = said


class Progress:
    """Tells that there is some, now and then."""

    def __init__(self, tell: Callable[..., None]) -> None:
        self.tell = tell
        self._next = 0.0

    def __call__(self) -> None:
        """Something was done."""
        if time.monotonic() >= self._next:
            self._next = time.monotonic() + TELL_SECONDS
            self.tell()


class Pace:
    """Has this process take no more than its share of a core."""

    def __init__(self) -> None:
        self._go_on()

    def _go_on(self) -> None:
        self._began, self._used = time.monotonic(), time.process_time()

    def __call__(self) -> None:
        """Wait as long as it takes; whoever waited for the processor has waited already."""
        used = time.process_time() - self._used
        pause_seconds = self._began + used / PROCESSOR_SHARE - time.monotonic()
        if pause_seconds > 0:
            time.sleep(pause_seconds)
        self._go_on()


def do(task: Task, tell: Callable[..., None]) -> None:
    """Do all of it, and tell how it went; raises nothing that is about files or the command."""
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
        tell(failed=step, why=error.strerror or str(error), said=str(error.filename or ""))
    except StorageError as error:
        tell(failed=step, why="the data cannot be read, or not as it was written", said=str(error))
    except Failed as error:
        tell(failed=step, why=str(error), said=error.said)


# --------------------------------------------------------------------- the backup


def make(task: Task, progress: Progress) -> dict[str, int]:
    """Write a backup, read it again, give it its name."""
    remove(task.folder, task.unfinished)
    with whole_file(task.path) as file:
        header, written = write(task, file, progress)
        progress.tell(read=True)  # the snapshot may go
        check(Path(file.name), written, progress)
        if task.command:
            Path(task.folder, task.mark).touch()
    return {"size_bytes": task.path.stat().st_size, "index": header.last_included_index}


def remove_old(task: Task) -> Failed | None:
    """Let older ones go; where that cannot be, the new one is there all the same."""
    try:
        remove(task.folder, task.superfluous)
    except OSError as error:
        return Failed("older backups cannot be removed", str(error))
    return None


def remove(folder: str, names: Iterable[str]) -> None:
    """Remove these; somebody else may have been faster."""
    for name in names:
        Path(folder, name).unlink(missing_ok=True)


def write(task: Task, file: BinaryIO, progress: Progress) -> tuple[BackupHeader, bytes]:
    """Write all of the state to the file, durably; give what it is of, and its SHA-256."""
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
        for notes in path.glob("LOG*"):  # RocksDB's own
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
        raise Failed("there is no room for it on the disk that has the node's own data, too")


def _pass_on(file: IO[bytes]) -> None:
    """Have the system write to the disk what it has not yet, and forget what it has (Linux)."""
    if hasattr(os, "posix_fadvise"):
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def check(path: Path, written: bytes, progress: Progress) -> None:
    """Read all of it, from the disk, and compare; its time shows other nodes that this goes on."""
    found, pace, show = sha256(), Pace(), Progress(lambda: _touch(path))
    with path.open("rb") as file:
        while piece := file.read(PORTION_BYTES):
            found.update(piece)
            progress()
            show()
            pace()
        _pass_on(file)
    if found.digest() != written:
        raise Failed("it is damaged: the file is not what was written")


def _touch(path: Path) -> None:
    with contextlib.suppress(OSError):  # not each file system lets us
        os.utime(path)


# --------------------------------------------------------------------- the command


def run(task: Task, progress: Progress) -> None:
    """Run the command, with the file as its last word; raises Failed or OSError."""
    name = task.command[0]
    try:
        process = subprocess.Popen(  # noqa: S603 - what the user wants to be run
            [*task.command, str(task.path)],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            process_group=0,
        )
    except OSError as error:
        raise Failed(f"{name} cannot be started: {error.strerror or error}") from None
    said = _Tail(process.stdout)
    # Until now a signal could end this process even while it waited for a file system.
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
    """The end of what a command says, however much that is."""

    def __init__(self, output: IO[bytes] | None) -> None:
        self._output = output
        self._end = b""
        self._thread = threading.Thread(target=self._read, daemon=True)
        self._thread.start()

    def _read(self) -> None:
        assert self._output is not None  # noqa: S101 - a pipe was asked for
        with self._output as output:
            while piece := os.read(output.fileno(), OUTPUT_BYTES):
                self._end = (self._end + piece)[-OUTPUT_BYTES:]

    def text(self) -> str:
        """Give it in one line; what it has started may go on to speak, unheard."""
        self._thread.join(TELL_SECONDS)
        return " ".join(self._end.decode(errors="replace").split())


# --------------------------------------------------------------------- the process


def main() -> None:
    """Do the task that is asked for."""
    gc_tuning.look_less_often()
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    fields = json.loads(sys.stdin.buffer.readline())
    threading.Thread(target=_end_with_input, daemon=True).start()
    go_first()
    os.umask(0o077)  # a backup has all there is to know, as a data directory has

    def tell(**facts: Any) -> None:  # noqa: ANN401 - JSON
        sys.stdout.write(f"{json.dumps(facts)}\n")
        sys.stdout.flush()

    do(Task(**fields), tell)


def go_first() -> None:
    """If memory runs out, the kernel shall end this and not the node."""
    with contextlib.suppress(OSError):  # only Linux has it
        Path("/proc/self/oom_score_adj").write_text("1000")


def _end_with_input() -> None:
    while os.read(0, 1):
        pass
    os.kill(os.getpid(), signal.SIGTERM)


if __name__ == "__main__":
    main()
