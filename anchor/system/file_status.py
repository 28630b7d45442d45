"""Checks and listings of a path that do not mistake an error for a missing file.

The methods of ``Path`` with these names find nothing after any error, such as that of a failing
disk, a stale mount, a directory that cannot be searched or a lack of file descriptors. A caller
would then skip or replace the file. These functions raise OSError instead.
"""

from __future__ import annotations

import errno
import os
import stat
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pathlib import Path

_MISSING = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)


def exists(path: Path) -> bool:
    """Return whether the path leads to a file of any type."""
    return _mode(path) is not None


def is_dir(path: Path) -> bool:
    """Return whether the path leads to a directory."""
    return stat.S_ISDIR(_mode(path) or 0)


def is_file(path: Path) -> bool:
    """Return whether the path leads to a regular file."""
    return stat.S_ISREG(_mode(path) or 0)


def glob(directory: Path, pattern: str) -> list[Path]:
    """Return the entries whose names match. A missing directory has none."""
    return [directory / e.name for e in _entries(directory) if fnmatchcase(e.name, pattern)]


def rglob(directory: Path, pattern: str) -> list[Path]:
    """Like ``glob``, but also search the subdirectories. It follows no link among them."""
    found = []
    for entry in _entries(directory):
        if fnmatchcase(entry.name, pattern):
            found.append(directory / entry.name)
        if entry.is_dir(follow_symlinks=False):
            found += rglob(directory / entry.name, pattern)
    return found


def _entries(directory: Path) -> list[os.DirEntry[str]]:
    try:
        with os.scandir(directory) as entries:
            return list(entries)
    except OSError as error:
        if error.errno not in _MISSING:
            raise
        return []


def _mode(path: Path) -> int | None:
    try:
        return path.stat().st_mode
    except ValueError:  # no file can have this name
        return None
    except OSError as error:
        if error.errno not in _MISSING:
            raise
        return None
