"""The owner and file permissions of a data directory."""

from __future__ import annotations

import os
import pwd
from contextlib import suppress
from typing import TYPE_CHECKING

from anchor.settings import LOCK_FILE
from anchor.storage.errors import ForeignDirectoryError
from anchor.system.file_status import exists, is_dir

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path


# Entries that file systems create at their root: ext4, NFS servers with snapshots, and macOS.
FILE_SYSTEM_ENTRIES = frozenset(
    {"lost+found", ".snapshot", ".zfs", ".fseventsd", ".Spotlight-V100", ".Trashes"}
)
_OTHERS = 0o007


def make_private(directory: Path, children: Iterable[str]) -> str | None:
    """Restrict the directory and the named children to their owner.

    Returns a warning if other users still have access. The directory may belong to root and be
    group-writable (a Kubernetes volume with ``fsGroup``), or to a previous user, and some file
    systems have fixed permissions. The node works in all these cases, and its umask keeps new files
    private.
    """
    _restrict(directory)
    for path in (directory / child for child in children):
        for entry in (path, *path.rglob("*")):  # best effort, as is each change
            if not entry.is_symlink():
                _restrict(entry)
    status = directory.stat()
    if not status.st_mode & _OTHERS:
        return None
    return (
        f"{directory}: other users have access, and this user cannot revoke it: "
        f"run chmod o= as {user_name(status.st_uid)}, or change the mount options"
    )


def _restrict(path: Path) -> None:
    with suppress(OSError):
        path.chmod(0o700 if is_dir(path) else 0o600)


def check_owner(directory: Path) -> None:
    """Raise ForeignDirectoryError if root would create files in another user's directory.

    The node runs as that user and could then no longer start. The lock file identifies the user,
    because the directory itself may belong to root.
    """
    lock = directory / LOCK_FILE
    owner = (lock if exists(lock) else directory).stat().st_uid
    if os.geteuid() == 0 and owner != 0:
        raise ForeignDirectoryError(
            f"{directory}: belongs to user {user_name(owner)}, and you are root; "
            "do this as that user"
        )


def warn_root(directory: Path) -> str | None:
    """Return a warning if root is using another user's directory and will own new files."""
    owner = (directory / LOCK_FILE).stat().st_uid
    if os.geteuid() != 0 or owner == 0:
        return None
    name = user_name(owner)
    return (
        f"{directory}: belongs to user {name}, but the node runs as root: before {name} can start "
        f"a node here again, run chown -R {name}"
    )


def permission_denied_message(path: Path, directory: Path) -> str:
    """Return an error message for a denied file access, with the owner and the fix."""
    existing = next(
        (candidate for candidate in (path, *path.parents) if os.path.lexists(candidate)), directory
    )
    owner, user = user_name(existing.lstat().st_uid), user_name(os.geteuid())
    if owner == user:
        return f"{path}: permission denied; let its owner {owner} read and write it (chmod u+rwX)"
    return (
        f"{path}: permission denied: it belongs to user {owner}, and this is {user}; give all of "
        f"{directory} to {user} (chown -R), or do this as {owner}"
    )


def user_name(uid: int) -> str:
    """Return the user's name, or the numeric id if there is none."""
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)
