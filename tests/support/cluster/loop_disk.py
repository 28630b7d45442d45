"""ext4 or XFS on a loop device with simulated power loss, which really discards unsynced writes.

SIGKILL cannot test this, because the page cache survives it.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import subprocess
import tempfile
from functools import cache
from pathlib import Path

from tests.support.plugins.tiers import UNSUPPORTED
from tests.support.waiting import eventually

# linux/ext4.h: EXT4_IOC_SHUTDOWN, _IOR('X', 125, __u32), and EXT4_GOING_FLAGS_NOLOGFLUSH.
# XFS has the same numbers.
SHUTDOWN = 2 << 30 | 4 << 16 | ord("X") << 8 | 125
NO_JOURNAL_FLUSH = 2

# -m 0: reserve no blocks for root, or the disk would never be full.
_FORMAT_FLAGS = {"ext4": ("-F", "-m", "0"), "xfs": ("-f",)}
MIN_SIZE_MIB = {"ext4": 4, "xfs": 300}


class Disk:
    """A file system mounted at the new directory ``path``. Check :func:`unavailable_reason` first.

    ``commit_seconds`` is the interval at which ext4 flushes unsynced data.
    """

    def __init__(
        self, path: Path, size_mib: int, commit_seconds: int = 5, file_system: str = "ext4"
    ) -> None:
        self.path = path
        self._image = path.with_name(f"{path.name}.disk")
        self._size_bytes = size_mib << 20
        self._file_system = file_system
        self._options = "loop,discard"
        if file_system == "ext4":
            self._options += f",commit={commit_seconds}"
        path.mkdir()
        self._format()
        self.mount()

    def _format(self) -> None:
        with self._image.open("wb") as image:
            image.truncate(self._size_bytes)
        run(f"mkfs.{self._file_system}", "-q", *_FORMAT_FLAGS[self._file_system], self._image)

    def mount(self) -> None:
        """Mount the disk, replaying its journal."""
        run("mount", "-o", self._options, self._image, self.path)

    def cut_power(self) -> None:
        """Discard unsynced writes. All I/O fails until the disk is remounted."""
        handle = os.open(self.path, os.O_RDONLY)
        try:
            flags = NO_JOURNAL_FLUSH.to_bytes(4, "little")
            fcntl.ioctl(handle, SHUTDOWN, flags)
        finally:
            os.close(handle)

    def unmount(self) -> None:
        """Unmount the disk once no process uses it.

        A mount namespace that was created meanwhile also has the mount. While that exists,
        remounting would return the same shut-down file system.
        """
        eventually("the disk is unused", self._unmount)
        eventually("no other namespace has the disk mounted", self._is_detached)

    def _is_detached(self) -> bool:
        """Return whether the loop device is gone, which happens with the last unmount."""
        result = subprocess.run(
            ["losetup", "--associated", self._image], check=True, capture_output=True
        )
        return not result.stdout

    def _unmount(self) -> bool:
        try:
            run("umount", self.path)
        except subprocess.CalledProcessError:
            return False
        return True

    def wipe(self) -> None:
        """Reformat the disk."""
        self.unmount()
        self._format()
        self.mount()

    def remove(self) -> None:
        """Unmount the disk even if it is in use, and delete it."""
        run("umount", "--lazy", self.path)
        self._image.unlink()


def run(*command: str | Path) -> None:
    """Run a command. On failure, CalledProcessError has its output."""
    subprocess.run(command, check=True, capture_output=True, text=True)


@cache
def unavailable_reason(file_system: str = "ext4") -> str | None:
    """Return why such a disk cannot be created on this system, or None if it can."""
    for program in (f"mkfs.{file_system}", "mount"):
        if shutil.which(program) is None:
            return f"{program} is not installed"
    with tempfile.TemporaryDirectory() as directory:
        try:
            size_mib = MIN_SIZE_MIB[file_system]
            Disk(Path(directory) / "disk", size_mib, file_system=file_system).remove()
        except subprocess.CalledProcessError as error:
            return f"{UNSUPPORTED}cannot mount a disk: {error.stderr.strip()}"
    return None


def fill(path: Path) -> None:
    """Fill the rest of a disk with one file, as another program might."""
    with path.open("wb") as file:
        size_bytes = 1 << 30
        while size_bytes >= 4096:
            try:
                os.posix_fallocate(file.fileno(), os.fstat(file.fileno()).st_size, size_bytes)
            except OSError:
                size_bytes //= 2
