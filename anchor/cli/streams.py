"""Opens the inputs and outputs of subcommands: files, pipes, devices, or ``-`` for stdio."""

from __future__ import annotations

import os
import sys
from contextlib import contextmanager, suppress
from io import BufferedWriter
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, cast

from anchor.cli.stdout import GuardedOutput
from anchor.system.fsync import atomic_write

if TYPE_CHECKING:
    from collections.abc import Iterator

STDIO = "-"
SPOOL_MEMORY_BYTES = 16 << 20


@contextmanager
def open_input(name: str) -> Iterator[BinaryIO]:
    """Open a file, or standard input, for reading."""
    if name == STDIO:
        yield sys.stdin.buffer
        return
    with Path(name).open("rb") as file:
        yield file


@contextmanager
def open_seekable(name: str) -> Iterator[BinaryIO]:
    """Open an input that can be read twice. A pipe is copied to memory or to a temporary file."""
    import tempfile  # noqa: PLC0415 - slow to import

    with open_input(name) as file:
        if file.seekable():
            yield file
            return
        with tempfile.SpooledTemporaryFile(SPOOL_MEMORY_BYTES) as copy:
            while chunk := file.read(1 << 20):
                try:
                    copy.write(chunk)
                    copy.flush()
                except OSError as error:
                    reason = f"cannot buffer the input: {error.strerror}; set TMPDIR or use a file"
                    raise OSError(error.errno, reason) from None
            copy.seek(0)
            yield cast("BinaryIO", copy)


@contextmanager
def open_output(name: str) -> Iterator[BinaryIO]:
    """Open an output. A regular file is replaced atomically once it is complete.

    Pipes and devices are written in place. A symbolic link is kept, and its target is replaced.
    """
    path = Path(name)  # the link /dev/fd/N can be opened, but a pipe has no path to resolve it to
    if is_standard_output(name):
        yield sys.stdout.buffer
        sys.stdout.buffer.flush()
    elif path.exists() and not path.is_file():
        with path.open("wb") as opened:
            if opened.isatty():
                with BufferedWriter(GuardedOutput(opened.fileno(), name, "utf-8")) as terminal:
                    yield terminal
            else:
                yield opened
    else:
        with atomic_write(Path(os.path.realpath(name))) as file:
            yield file


def is_standard_output(name: str) -> bool:
    """Return whether the name refers to standard output, such as ``-`` or ``/dev/stdout``."""
    if name == STDIO:
        return True
    with suppress(OSError, ValueError):
        return os.path.samestat(Path(name).stat(), os.fstat(sys.stdout.fileno()))
    return False


def file_size(file: BinaryIO) -> int | None:
    """Return the size of a file, or None for a stream or an empty file."""
    with suppress(OSError):
        position = file.tell()
        size = file.seek(0, os.SEEK_END)
        file.seek(position)
        return size or None
    return None


def looks_like_prefix(name: str) -> bool:
    """Return whether an output file's name ends like a prefix, a pattern or a directory."""
    last = name.rpartition("/")[2]
    return last in {"", ".", ".."} or last.endswith(("*", ":"))
