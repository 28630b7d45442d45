"""Where verbs read from and write to: files, pipes and devices, and ``-`` for the standard ones."""

from __future__ import annotations

import os
import sys
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

from anchor.system.fsync import whole_file

if TYPE_CHECKING:
    from collections.abc import Iterator

STANDARD = "-"


@contextmanager
def source(name: str) -> Iterator[BinaryIO]:
    """Open what is to be read."""
    if name == STANDARD:
        yield sys.stdin.buffer
        return
    with Path(name).open("rb") as file:
        yield file


@contextmanager
def destination(name: str) -> Iterator[BinaryIO]:
    """Open what is to be written. A file gets its name once it is whole.

    A pipe or a device is written to: to put a file in its place would break what it is for. So it
    would with a symbolic link, which stays: the file it leads to is the one that is replaced.
    """
    path = Path(os.path.realpath(name))
    if is_standard_output(name):
        yield sys.stdout.buffer
        sys.stdout.buffer.flush()
    elif path.exists() and not path.is_file():
        with path.open("wb") as opened:
            yield opened
    else:
        with whole_file(path) as file:
            yield file


def is_standard_output(name: str) -> bool:
    """Whether that is where standard output goes, by whatever name: ``/dev/stdout`` is one."""
    if name == STANDARD:
        return True
    with suppress(OSError, ValueError):
        return os.path.samestat(Path(name).stat(), os.fstat(sys.stdout.fileno()))
    return False


def size_of(file: BinaryIO) -> int | None:
    """Give the size of a file, None for a stream."""
    with suppress(OSError):
        return os.fstat(file.fileno()).st_size or None
    return None
