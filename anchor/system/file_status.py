"""Checks of a path that do not mistake an error for a missing file.

The methods of ``Path`` with these names return False after any error, such as that of a failing
disk, a stale mount or a directory that cannot be searched. A caller would then skip or replace the
file. These functions raise OSError instead. They follow symbolic links.
"""

from __future__ import annotations

import errno
import stat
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


def _mode(path: Path) -> int | None:
    try:
        return path.stat().st_mode
    except ValueError:  # no file can have this name
        return None
    except OSError as error:
        if error.errno not in _MISSING:
            raise
        return None
