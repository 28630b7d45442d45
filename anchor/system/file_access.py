"""Gives a new file the readers of the file that it will replace.

A rename keeps nothing of the old file, so a program that runs as another user would be locked out.
"""

from __future__ import annotations

import errno
import os
import stat
import sys
from contextlib import suppress
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pathlib import Path


def inherit_access(descriptor: int, replaced: Path, mode: int) -> int:
    """Copy the group and the ACL, and the owner if the user may. Set ``mode``, and return it.

    If the group cannot be kept, the new one gets only the access that everybody has. Raises
    PermissionError if that would lock out a group that was given the file to read.
    """
    if sys.platform == "win32":
        return mode
    old = replaced.stat()
    with suppress(OSError):
        os.fchown(descriptor, -1, old.st_gid)
    if os.fstat(descriptor).st_gid != old.st_gid:
        if old.st_mode & stat.S_IRGRP and not old.st_mode & stat.S_IROTH:
            reason = f"cannot keep its group {old.st_gid}; run as a member of it, or as root"
            raise PermissionError(errno.EPERM, reason, str(replaced))
        mode = mode & ~stat.S_IRWXG | (mode & stat.S_IRWXO) << 3
    copy_extended_attributes(descriptor, replaced)
    with suppress(PermissionError):  # FAT has no modes.
        os.fchmod(descriptor, mode)
    with suppress(OSError):
        os.fchown(descriptor, old.st_uid, -1)
    return stat.S_IMODE(os.fstat(descriptor).st_mode)


def copy_extended_attributes(descriptor: int, source: Path) -> None:
    """Copy ACLs and SELinux labels, as far as the user and the file system allow."""
    if sys.platform == "linux":
        with suppress(OSError):
            for name in os.listxattr(source):
                with suppress(OSError):
                    os.setxattr(descriptor, name, os.getxattr(source, name))


def may_be_planted(path: Path) -> bool:
    """Return whether another user owns the file in a directory such as /tmp.

    That user may have created it to receive its replacement. Linux's ``fs.protected_regular``
    distrusts the same files.
    """
    directory = path.parent.stat()
    is_shared = directory.st_mode & stat.S_ISVTX and directory.st_mode & stat.S_IWOTH
    return bool(is_shared) and path.stat().st_uid not in {os.geteuid(), directory.st_uid}
