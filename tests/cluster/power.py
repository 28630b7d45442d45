"""Disks whose power can be cut: ext4 on a loop device, so that what was not synced is really lost.

``kill -9`` cannot show that: the page cache survives it.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import subprocess
import tempfile
from functools import cache
from pathlib import Path

from tests.cluster.processes import eventually

# linux/ext4.h: EXT4_IOC_SHUTDOWN, _IOR('X', 125, __u32), and EXT4_GOING_FLAGS_NOLOGFLUSH.
SHUTDOWN = 2 << 30 | 4 << 16 | ord("X") << 8 | 125
NO_JOURNAL_FLUSH = 2


class Disk:
    """A file system of its own, mounted at ``path``, which is made. Not without :func:`obstacle`.

    ``commit_seconds`` is how often it writes by itself what nobody synced.
    """

    def __init__(self, path: Path, size_mib: int, commit_seconds: int = 5) -> None:
        self.path = path
        self._image = path.with_name(f"{path.name}.disk")
        self._size_bytes = size_mib << 20
        self._options = f"loop,discard,commit={commit_seconds}"
        path.mkdir()
        self._format()
        self.mount()

    def _format(self) -> None:
        with self._image.open("wb") as image:
            image.truncate(self._size_bytes)
        # -m 0: no room that only root may use, or it would never be full.
        run("mkfs.ext4", "-q", "-F", "-m", "0", self._image)

    def mount(self) -> None:
        """Plug it in again; what its journal holds is done first."""
        run("mount", "-o", self._options, self._image, self.path)

    def cut_power(self) -> None:
        """From now on nothing reaches it, and every call fails until it is mounted again."""
        handle = os.open(self.path, os.O_RDONLY)
        try:
            flags = NO_JOURNAL_FLUSH.to_bytes(4, "little")
            fcntl.ioctl(handle, SHUTDOWN, flags)
        finally:
            os.close(handle)

    def unmount(self) -> None:
        """Take it out, as soon as who used it has ended.

        Whoever made a mount namespace meanwhile has it there too. While they run, it would come
        back as it was, without power.
        """
        eventually("nobody uses the disk", self._unmount)
        eventually("it is mounted nowhere else", self._is_detached)

    def _is_detached(self) -> bool:
        """Whether its loop device has gone, which it does with the last mount."""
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
        """Begin anew, with nothing on it."""
        self.unmount()
        self._format()
        self.mount()

    def remove(self) -> None:
        """Take it out whoever uses it, and throw it away."""
        run("umount", "--lazy", self.path)
        self._image.unlink()


def run(*command: str | Path) -> None:
    """Run it; CalledProcessError says what it complained of."""
    subprocess.run(command, check=True, capture_output=True, text=True)


@cache
def unavailable_reason() -> str | None:
    """Why there can be no such disk here; None if there can."""
    for program in ("mkfs.ext4", "mount"):
        if shutil.which(program) is None:
            return f"there is no {program}"
    with tempfile.TemporaryDirectory() as directory:
        try:
            Disk(Path(directory) / "disk", 4).remove()
        except subprocess.CalledProcessError as error:
            return f"may not mount a disk here: {error.stderr.strip()}"
    return None


def fill(path: Path) -> None:
    """Use up all that is left of a disk with one file, as another program would."""
    with path.open("wb") as file:
        size_bytes = 1 << 30
        while size_bytes >= 4096:
            try:
                os.posix_fallocate(file.fileno(), os.fstat(file.fileno()).st_size, size_bytes)
            except OSError:
                size_bytes //= 2
