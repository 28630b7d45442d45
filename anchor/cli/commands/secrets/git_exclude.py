"""Keeps ``git add`` from staging a file, by naming it in the repository's ``info/exclude``.

The repository is found as gitrepository-layout(5) describes, because Git itself may be missing, as
in a container that has the work tree mounted.
"""

from __future__ import annotations

import errno
import os
import re
from typing import TYPE_CHECKING

from anchor.system.file_status import exists, is_file
from anchor.system.fsync import sync, sync_directory

if TYPE_CHECKING:
    from pathlib import Path


def exclude_from_git(file: Path) -> None:
    """Exclude a file that the user has just created, if it is in a work tree. Raises OSError."""
    file = file.resolve()
    for work_tree in file.parents:
        if repository := _repository_of(work_tree):
            # Like Git, distrust the repository of another user, whose links could lead anywhere.
            if (work_tree / ".git").lstat().st_uid != file.stat().st_uid:
                raise OSError(errno.EPERM, "another user owns this repository", str(work_tree))
            _append_line(repository / "info" / "exclude", _pattern(file.relative_to(work_tree)))
            return


def _repository_of(work_tree: Path) -> Path | None:
    """Return the Git directory that all work trees share, or None if this is not the top of one."""
    directory = work_tree / ".git"
    if is_file(directory):  # in a submodule or a linked work tree
        directory = work_tree / _read_line(directory).removeprefix("gitdir: ")
    if is_file(link := directory / "commondir"):
        directory /= _read_line(link)
    return directory if exists(directory / "HEAD") else None


def _read_line(file: Path) -> str:
    return os.fsdecode(file.read_bytes()).rstrip("\r\n")


def _pattern(path: Path) -> bytes:
    """Return the pattern for one path, as in gitignore(5). Only ``?`` can match a line break."""
    escaped = re.sub(rb"[\\*?\[ ]", rb"\\\g<0>", os.fsencode(path.as_posix()))
    return b"/" + re.sub(rb"[\r\n]", b"?", escaped)


def _append_line(path: Path, line: bytes) -> None:
    path.parent.mkdir(exist_ok=True)
    with path.open("a+b") as file:
        file.seek(0)
        is_within_line = file.read()[-1:] not in {b"", b"\n"}
        file.write(b"\n%b\n" % line if is_within_line else b"%b\n" % line)
        file.flush()
        sync(file.fileno())
    sync_directory(path.parent)
    sync_directory(path.parent.parent)
