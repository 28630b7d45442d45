"""Free disk space, and the part of it that client writes may not use.

After a write has failed on a full disk, RocksDB accepts no more until it is reopened, so the disk
must never fill up. There are four thresholds, all scaled down on disks of a few dozen MiB:

- Below the *reserve*, a node accepts no new values. The reserve covers work in progress: the
  write-ahead logs, a flush of the memtables, and one compaction, which writes its output before it
  deletes its input. Deletions take a few bytes each and are still accepted.
- Below the *flush reserve*, a flush might fail, so deletions are rejected too.
- The *ballast* is a placeholder file for when another process fills the disk anyway. It is released
  in pieces, just before writes that find almost no free space, so that the other process does not
  get it. Terms and votes, a few bytes each, can then still be written.
- Below the *minimum*, with no ballast left, nothing fits and the node should stop participating.

A file system can also run out of *inodes*, one of which each new file takes. They have a reserve
and a flush reserve too. Votes need none, because they are appended to an open file.
"""

from __future__ import annotations

import errno
import os
from contextlib import suppress
from time import perf_counter
from typing import TYPE_CHECKING, NamedTuple

from anchor.system.cgroup_limits import memory_bytes

if TYPE_CHECKING:
    from pathlib import Path

# Write-ahead logs (12 MiB), and a flush of the memtables.
RESERVE_BYTES = 32 << 20
SMALL_BYTES = 8 * RESERVE_BYTES  # smaller disks scale all thresholds down
# With at least this disk and this memory, the memtables are larger, and the reserve with them.
LARGE_BYTES = 8 << 30
LARGE_MEMORY_BYTES = 4 << 30
LARGE_RESERVE_BYTES = 96 << 20
# The temporary output of compactions: two at once, across several levels.
COMPACTIONS_BYTES = 256 << 20
BALLAST_BYTES = 16 << 20
BALLAST_PIECES = 8
# Less free space than this counts as none.
MINIMUM_BYTES = 1 << 20
START_BYTES = 8 << 20  # needed to open the databases
# The free space assumed if the file system reports no size, such as an unlimited tmpfs.
UNLIMITED_BYTES = 1 << 50
CHECK_SECONDS = 0.005  # minimum interval between checks before writes; each takes a few µs

RESERVE_INODES = 256  # for the tables of flushes and compactions, and for a snapshot
START_INODES = 16  # needed to open the databases

BALLAST_FILE = "ballast"


def size_bytes(directory: Path) -> int:
    """Return the size of the file system that holds the directory."""
    disk = os.statvfs(directory)
    return disk.f_blocks * disk.f_frsize or UNLIMITED_BYTES


def is_small(directory: Path) -> bool:
    """Return whether the directory's disk is so small that all sizes must be scaled down."""
    return size_bytes(directory) < SMALL_BYTES


def is_large(directory: Path) -> bool:
    """Return whether the directory's disk and the memory both suffice for larger memtables."""
    return size_bytes(directory) >= LARGE_BYTES and memory_bytes() >= LARGE_MEMORY_BYTES


class Inodes(NamedTuple):
    """The number of free inodes, and of those that must stay free. Both are 0 without a limit."""

    free: int = 0
    reserve: int = 0

    @property
    def flush_reserve(self) -> int:
        """The inodes that a flush of the memtables and new write-ahead logs may need."""
        return self.reserve // 2


def inodes_of(path: Path | str) -> Inodes:
    """Return the inodes of the file system that holds the path."""
    disk = os.statvfs(path)
    if not disk.f_files:  # such as Btrfs
        return Inodes()
    return Inodes(disk.f_favail, min(RESERVE_INODES, max(2 * START_INODES, disk.f_files // 8)))


def lacks_inodes(path: Path) -> bool:
    """Return whether a lack of inodes explains an ENOSPC for this path, which need not exist."""
    for each in (path, *path.parents):
        with suppress(OSError):
            inodes = inodes_of(each)
            return inodes.free < inodes.flush_reserve
    return False


class DiskSpace:
    """The free space and ballast of a data directory. Non-blocking, except for ``fill_ballast``."""

    def __init__(self, directory: Path) -> None:
        self._ballast = directory / BALLAST_FILE
        self._scale = min(1.0, size_bytes(directory) / SMALL_BYTES)
        self._is_large = is_large(directory)
        self.minimum_bytes = MINIMUM_BYTES
        self._name = str(directory)
        self._next_check_at = 0.0

    def free_bytes(self) -> int:
        """Return the disk space that this process can still use."""
        disk = os.statvfs(self._name)
        return disk.f_bavail * disk.f_frsize if disk.f_blocks else UNLIMITED_BYTES

    def inodes(self) -> Inodes:
        """Return the inodes that this process can still use."""
        return inodes_of(self._name)

    def reserve_bytes(self, table_bytes: int = 0) -> int:
        """Return the space that must stay free, given tables of this total size."""
        base_bytes = LARGE_RESERVE_BYTES if self._is_large else RESERVE_BYTES
        # A compaction's need does not shrink with the disk.
        return int(self._scale * base_bytes) + min(COMPACTIONS_BYTES, table_bytes)

    @property
    def flush_reserve_bytes(self) -> int:
        """The space that a flush of the memtables and the write-ahead logs may need."""
        return self.reserve_bytes() // 2

    @property
    def ballast_bytes(self) -> int:
        """The full size of the ballast."""
        return int(self._scale * BALLAST_BYTES)

    @property
    def ballast_left(self) -> int:
        """The current size of the ballast."""
        try:
            return self._ballast.stat().st_size
        except OSError:
            return 0

    def fill_ballast(self) -> None:
        """Allocate the ballast if there is space for it. Blocking; call it in a native thread.

        This takes a few ms, or as long as writing the file if it cannot be preallocated.
        """
        with suppress(OSError):
            handle = os.open(self._ballast, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
            try:
                self._allocate(handle)
            except OSError:
                self.release_ballast()
                raise
            finally:
                os.close(handle)

    def _allocate(self, handle: int) -> None:
        """Preallocate the file, or write zeros where that is unsupported (as on macOS)."""
        allocate = getattr(os, "posix_fallocate", None)
        if allocate is not None:
            try:
                allocate(handle, 0, self.ballast_bytes)
            except OSError as error:
                if error.errno not in (errno.EOPNOTSUPP, errno.EINVAL):
                    raise
            else:
                return
        self._write_zeros()

    def _write_zeros(self) -> None:
        with self._ballast.open("ab", buffering=0) as file:
            missing = self.ballast_bytes - os.fstat(file.fileno()).st_size
            if missing > self.free_bytes():
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            zeros = bytes(self.ballast_bytes // BALLAST_PIECES)
            while missing > 0:  # append, so that a concurrent release leaves no hole
                missing -= file.write(zeros[:missing])

    def release_ballast(self) -> None:
        """Release the whole ballast."""
        with suppress(OSError):
            self._ballast.unlink()

    def release_ballast_if_full(self) -> None:
        """Release a piece of ballast if the disk is full. Called before each write; throttled."""
        now = perf_counter()
        if now < self._next_check_at:
            return
        self._next_check_at = now + CHECK_SECONDS
        if self.free_bytes() < self.minimum_bytes and (left := self.ballast_left):
            piece = self.ballast_bytes // BALLAST_PIECES
            with suppress(OSError):
                os.truncate(self._ballast, max(0, left - piece))

    def free_space_for_startup(self) -> None:
        """Release the ballast if opening the databases, which replays and flushes, might fail."""
        if self.free_bytes() < (self.flush_reserve_bytes if self._is_large else START_BYTES):
            self.release_ballast()
