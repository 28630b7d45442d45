"""Stores a backup in a directory or in S3, and reads it back.

What was read back is compared with what was written, after any encryption, so no private key is
needed. A file gets its name only then. An object in S3 has its name at once, and is deleted if
the comparison fails.
"""

from __future__ import annotations

import contextlib
import os
import time
from hashlib import sha256
from pathlib import Path
from typing import IO, TYPE_CHECKING

from anchor.backup.locations import LocationError
from anchor.backup.locations.directory import DirectoryLocation, sync_location
from anchor.backup.scheduled.listing import marker_name
from anchor.backup.scheduled.task import (
    CpuLimiter,
    ProgressReporter,
    Task,
    TaskError,
)
from anchor.system import mounts, shared_directory
from anchor.system.fsync import sync

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from typing import BinaryIO

    from anchor.backup.locations import Location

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
        except LocationError, TaskError:
            if is_new:
                with contextlib.suppress(LocationError):
                    location.delete(task.name)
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
