"""Stores a backup in a directory or in S3, and reads it back. This runs in the worker process.

What was read back is compared with what was written, after any encryption, so no private key is
needed. A file gets its name only then. An object in S3 has its name at once, and is deleted if the
comparison fails.
"""

from __future__ import annotations

import contextlib
import os
import time
from hashlib import sha256
from pathlib import Path
from typing import IO, TYPE_CHECKING

from anchor.node.backups.directory import marker_name
from anchor.node.backups.task import CpuLimiter, ProgressReporter, TaskError
from anchor.storage.locations import LocationError
from anchor.system.fsync import atomic_write, sync

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from typing import BinaryIO

    from anchor.node.backups.task import Task
    from anchor.storage.locations.s3 import S3Location

WRITEBACK_BYTES = 1 << 20
"""Bytes per writeback.

Larger bursts would delay log syncs on the same disk. So would an fsync after each one, because
fsyncs wait for each other.
"""
RENEWAL_SECONDS = 60.0  # how often an upload shows other nodes that it makes progress


def write_file(task: Task, chunks: Iterable[bytes], progress: ProgressReporter) -> int:
    """Write the backup to a directory and return its size. Raises OSError or TaskError."""
    with atomic_write(task.path) as file:
        written = _copy(chunks, file, task, progress)
        verify(Path(file.name), written, progress)
        if task.command:
            Path(task.location, marker_name(task.name)).touch()
    return task.path.stat().st_size


def upload(
    task: Task, location: S3Location, chunks: Iterable[bytes], progress: ProgressReporter
) -> int:
    """Write the backup to S3 and return its size. Raises LocationError or TaskError."""
    written, actual, size_bytes = sha256(), sha256(), 0
    with _announced(location, task.name) as renew:
        if task.command:
            location.touch(marker_name(task.name))
        if not location.create(task.name, _paced(chunks, written.update, progress, renew)):
            raise TaskError("a backup with the same name exists; check the clock", task.name)
        try:
            for chunk in _paced(location.read(task.name), actual.update, progress, renew):
                size_bytes += len(chunk)
            _compare(actual.digest(), written.digest())
        except (LocationError, TaskError):
            with contextlib.suppress(LocationError):
                location.delete(task.name)
            raise
    return size_bytes


@contextlib.contextmanager
def _announced(location: S3Location, name: str) -> Iterator[Callable[[], None]]:
    """Keep an empty object that stands for the partial file, since an upload is not listed.

    Other nodes then wait for this backup, and keep the segments that it needs. Yields a function
    that renews the object's time when that is due.
    """
    partial, renewed_at = f".{name}.{os.getpid()}.part", time.monotonic()

    def renew() -> None:
        nonlocal renewed_at
        if time.monotonic() >= renewed_at + RENEWAL_SECONDS:
            renewed_at = time.monotonic()
            location.touch(partial)

    location.touch(partial)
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
        for signal in signals:
            signal()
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
    with path.open("rb") as file:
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
