"""Creates files and directories that the users of other hosts can access, whatever their UIDs.

The operator gives a shared directory a common group and the mode 2770. A subdirectory inherits the
group and the set-group-ID bit from the kernel. It must get its permissions when it is created:
``chmod`` would clear that bit, and systemd's ``RestrictSUIDSGID`` denies setting it again.
"""

from __future__ import annotations

import os
import stat
import threading
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pathlib import Path

_SHARED_BITS = stat.S_ISGID | stat.S_IWGRP


def is_shared(directory: Path) -> bool:
    """Return whether a directory is set up for a group, as with the mode 2770."""
    return directory.stat().st_mode & _SHARED_BITS == _SHARED_BITS


def make_directory(path: Path, mode: int) -> None:
    """Create a directory with exactly these permissions."""
    with _without_umask:
        path.mkdir(mode)


def create_file(path: Path, mode: int) -> int:
    """Create a file with exactly these permissions, and return a descriptor for writing."""
    with _without_umask:
        return os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)


class _WithoutUmask:
    """The umask belongs to the process, so only the node's child processes may use this.

    Threads may overlap, and one that hangs on a mount blocks no other.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._users = self._umask = 0

    def __enter__(self) -> None:
        with self._lock:
            self._users += 1
            self._umask |= os.umask(0)

    def __exit__(self, *_: object) -> None:
        with self._lock:
            self._users -= 1
            if not self._users:
                self._umask = os.umask(self._umask)


_without_umask = _WithoutUmask()
