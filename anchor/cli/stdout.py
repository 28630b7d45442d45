"""Standard output for the commands that print results.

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
import sys
from contextlib import contextmanager, redirect_stdout, suppress
from typing import TYPE_CHECKING, Any

from anchor.system.escaping import printable_lines

if TYPE_CHECKING:
    from collections.abc import Iterator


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
