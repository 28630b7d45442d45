"""Opens the inputs and outputs of subcommands: files, pipes, devices, or ``-`` for stdio.

:func:`guarded_stdout` replaces ``sys.stdout``, so two rules hold however a command prints:

1. A terminal receives no control characters except newlines and tabs, because it would execute
   them. Files and pipes receive the exact bytes.
2. A failed write raises :class:`OutputError`, or ``BrokenPipeError`` if the reader has left.
"""

from __future__ import annotations

import codecs
import io
import os
import select
import stat
import sys
from contextlib import contextmanager, redirect_stdout, suppress
from io import BufferedWriter
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, cast

from anchor.cli.terminal.errors import print_error, print_line
from anchor.cli.terminal.journald import INFO
from anchor.conventions.text import printable_lines
from anchor.system.fsync import atomic_write

if TYPE_CHECKING:
    from collections.abc import Iterator
    from typing import TextIO

STDIO = "-"
SPOOL_MEMORY_BYTES = 16 << 20
_PRIVATE = 0o600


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
    from anchor.system.file_status import exists, is_file  # noqa: PLC0415 - few commands need it

    path = Path(name)  # the link /dev/fd/N can be opened, but a pipe has no path to resolve it to
    if is_standard_output(name):
        yield sys.stdout.buffer
        sys.stdout.buffer.flush()
    elif exists(path) and not is_file(path):
        with path.open("wb") as opened:
            if opened.isatty():
                with BufferedWriter(GuardedOutput(opened.fileno(), name, "utf-8")) as terminal:
                    yield terminal
            else:
                yield opened
    else:
        with _replacing(Path(os.path.realpath(name))) as file:
            yield file


@contextmanager
def _replacing(path: Path) -> Iterator[BinaryIO]:
    """Open a private file. One that replaces another keeps the access of its owner and group."""
    from anchor.system import file_access, file_status  # noqa: PLC0415 - few commands need them

    before = stat.S_IMODE(path.stat().st_mode) if file_status.exists(path) else None
    after = _PRIVATE
    with atomic_write(path) as file:
        with suppress(PermissionError):  # FAT has no modes.
            os.fchmod(file.fileno(), _PRIVATE)
        if before is not None and not file_access.may_be_planted(path):
            after = file_access.inherit_access(file.fileno(), path, before & 0o770)
        yield file
    if before is not None:
        _report_mode(str(path), before, after)


def is_standard_output(name: str) -> bool:
    """Return whether the name refers to standard output, such as ``-`` or ``/dev/stdout``."""
    if name == STDIO:
        return True
    with suppress(OSError, ValueError):
        return os.path.samestat(Path(name).stat(), os.fstat(sys.stdout.fileno()))
    return False


def file_type(stream: TextIO) -> int | None:
    """Return the type of an open file, such as ``stat.S_IFREG``, or None if it is unknown."""
    with suppress(OSError):
        return stat.S_IFMT(os.fstat(stream.fileno()).st_mode)
    return None


class SecretOutput:
    """Standard output, which may get a secret. Create this before anything is written.

    A log, which has content or is appended to, keeps its mode. So does a file for one group.
    Without ``may_be_log``, as for a backup, an empty file is no log even if it is appended to.
    """

    def __init__(self, *, may_be_log: bool = True) -> None:
        self.is_exposed = False
        """Whether the output is a file that every user can read."""
        self._may_change_mode = self._may_report = False
        with suppress(ImportError, OSError):  # Windows
            import fcntl  # noqa: PLC0415

            output = sys.stdout.fileno()
            status = os.fstat(output)
            is_appended_to = fcntl.fcntl(output, fcntl.F_GETFL) & os.O_APPEND
            is_log = status.st_size or (may_be_log and is_appended_to)
            self.is_exposed = bool(stat.S_ISREG(status.st_mode) and status.st_mode & stat.S_IROTH)
            self._may_change_mode = self.is_exposed and not is_log
            # After 2>&1, a message would become part of the secret.
            self._may_report = not os.path.sameopenfile(output, 2)

    def protect(self) -> None:
        """Give the file of ``> FILE`` the mode 600 if everybody may read it, and report that."""
        if self._may_change_mode:
            self._may_change_mode = False
            output = sys.stdout.fileno()
            before = stat.S_IMODE(os.fstat(output).st_mode)
            try:
                os.fchmod(output, _PRIVATE)
            except OSError as error:  # a file of another user
                if self._may_report:
                    print_error(f"warning: every user can read the output file: {error.strerror}")
            else:
                self.is_exposed = False
                if self._may_report:
                    _report_mode("the output file", before, _PRIVATE)


def _report_mode(name: str, before: int, after: int) -> None:
    if before != after:
        reason = "so that other users cannot read it"
        print_line(f"changed the mode of {name} from {before:o} to {after:o}, {reason}", INFO)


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


class OutputError(Exception):
    """A write failed. It is no ``OSError``, which commands report as a fault of their own files."""

    def __init__(self, name: str, cause: OSError) -> None:
        super().__init__(f"cannot write to {name}: {cause.strerror or cause}")


class GuardedOutput(io.RawIOBase):
    """Writes to a descriptor by the rules above. After a failure, it discards further output."""

    def __init__(self, descriptor: int, name: str, encoding: str) -> None:
        self._descriptor = descriptor
        self._name = name
        self._encoding = encoding
        self._is_terminal = os.isatty(descriptor)
        # A character may be split between two writes.
        self._decoder = codecs.getincrementaldecoder(encoding)("surrogateescape")
        self._has_failed = False

    def fileno(self) -> int:
        """Return the descriptor, which ``close`` leaves open."""
        return self._descriptor

    def isatty(self) -> bool:
        """Return whether the output is a terminal."""
        return self._is_terminal

    def writable(self) -> bool:
        """Return True."""
        return True

    def write(self, content: Any) -> int:  # noqa: ANN401 - any buffer
        """Write all of ``content``."""
        self._send(self._escape(bytes(content)) if self._is_terminal else content)
        return len(content)

    def write_unescaped(self, content: bytes) -> None:
        """Write bytes as they are, even to a terminal."""
        self._send(content)

    def close(self) -> None:
        """Write the bytes of an incomplete last character."""
        if not self.closed:
            super().close()
            self._send(self._escape(b"", is_last=True))

    def _escape(self, content: bytes, *, is_last: bool = False) -> bytes:
        return printable_lines(self._decoder.decode(content, is_last)).encode(self._encoding)

    def _send(self, content: bytes) -> None:
        rest = memoryview(content)
        while rest and not self._has_failed:
            try:
                rest = rest[os.write(self._descriptor, rest) :]
            except BlockingIOError:  # another process made the shared descriptor non-blocking
                select.select([], [self._descriptor], [])
            except BrokenPipeError:
                self._has_failed = True
                raise
            except OSError as error:
                self._has_failed = True
                raise OutputError(self._name, error) from None
            except KeyboardInterrupt:
                self._has_failed = True  # the flush at exit must not wait for a stalled reader
                raise


def write_unescaped(content: bytes) -> None:
    """Write output with colors to standard output. The caller has escaped the text in it."""
    sys.stdout.flush()
    raw = getattr(sys.stdout.buffer, "raw", None)
    if isinstance(raw, GuardedOutput):
        raw.write_unescaped(content)
    else:
        sys.stdout.buffer.write(content)


@contextmanager
def guarded_stdout() -> Iterator[None]:
    """Replace ``sys.stdout`` in the block, and flush it at the end."""
    encoding = sys.stdout.encoding
    raw = GuardedOutput(sys.stdout.fileno(), "standard output", encoding)
    errors = "backslashreplace" if sys.stdout.errors == "strict" else sys.stdout.errors
    stream = io.TextIOWrapper(io.BufferedWriter(raw), encoding, errors, line_buffering=raw.isatty())
    try:
        with redirect_stdout(stream):
            yield
        stream.flush()
    finally:
        with suppress(OutputError, BrokenPipeError):  # an earlier error takes precedence
            stream.close()
