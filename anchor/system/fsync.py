"""Making files durable, and the names they have. Blocking, GIL released.

A power cut may take a file's content or its name, whichever was not synced: the name is part of
the directory that it is in, and that directory's own name of the next one.
"""

from __future__ import annotations

import errno
import fcntl
import os
from contextlib import contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path
    from typing import BinaryIO

# On macOS fsync leaves it all in the drive's own cache. This empties that, of whatever was synced.
_FULL_SYNC: int | None = getattr(fcntl, "F_FULLFSYNC", None)
_NO_FULL_SYNC = (errno.ENOTSUP, errno.EINVAL, errno.ENOTTY)  # said by network file systems


def sync(file: int) -> None:
    """Make the content of an open file durable."""
    if _FULL_SYNC is not None:
        try:
            fcntl.fcntl(file, _FULL_SYNC)
        except OSError as error:
            if error.errno not in _NO_FULL_SYNC:
                raise
        else:
            return
    os.fsync(file)


def sync_file(path: Path) -> None:
    """Make a file's content durable."""
    _open_and_sync(path, os.O_RDONLY)


def complete_sync(path: Path) -> None:
    """Make durable what somebody else has synced by fsync alone, on the file system of this file.

    Only on macOS is there anything left to do.
    """
    if _FULL_SYNC is not None:
        sync_file(path)


def sync_directory(path: Path) -> None:
    """Make the names of what is in a directory durable."""
    try:
        _open_and_sync(path, os.O_RDONLY | os.O_DIRECTORY)
    except PermissionError:
        os.sync()  # it may be written to, but not be read, and so not be opened: then everything is


def sync_place(directory: Path) -> None:
    """Make it durable that a directory is where it is: its name, its parent's name, and so on.

    Which of them were made a moment ago, by us or by a start that was killed since, nobody knows;
    to sync those that are old takes next to nothing. Two kinds of parent are left alone, for we
    cannot have made anything in them, and what others made there was there before us: those of
    another file system, and those that we may not write to (or not even look at).
    """
    here = directory.stat()
    while True:
        directory = directory / ".."  # as the system sees it, whatever links led here
        try:
            parent = directory.stat()
        except PermissionError:
            return
        if parent.st_dev != here.st_dev or parent.st_ino == here.st_ino:
            return
        if os.access(directory, os.W_OK):
            sync_directory(directory)
        here = parent


@contextmanager
def whole_file(path: Path) -> Iterator[BinaryIO]:
    """Open a file to be written; it gets its name when it is whole and durable, or is gone."""
    unfinished = path.with_name(f".{path.name}.{os.getpid()}.part")
    try:
        with unfinished.open("xb") as file:
            yield file
            file.flush()
            sync(file.fileno())
        unfinished.replace(path)
        sync_directory(path.parent)
    finally:
        unfinished.unlink(missing_ok=True)


def _open_and_sync(path: Path, flags: int) -> None:
    file = os.open(path, flags | os.O_CLOEXEC)
    try:
        sync(file)
    finally:
        os.close(file)
