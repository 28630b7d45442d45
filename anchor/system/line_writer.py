"""Writes lines to a pipe, terminal or socket whose reader may stop reading at any time.

A native thread makes the blocking calls. ``O_NONBLOCK`` is no alternative, because it would also
apply to the other processes that share the descriptor. While the reader keeps up, the caller waits
for the thread, so that a line has arrived even if the process is killed right afterwards. Otherwise
lines are buffered. A full buffer drops the oldest, because the newest explain a crash.

The thread exists only while there are lines. Import this module before gevent's monkey-patching.
"""

from __future__ import annotations

import atexit
import io
import os
import signal
import stat
import sys
from _thread import LockType, RLock, allocate_lock, start_new_thread
from collections import deque
from contextlib import suppress
from select import PIPE_BUF, select
from typing import TYPE_CHECKING

from anchor.conventions.text import counted

if TYPE_CHECKING:
    from collections.abc import Callable

BUFFER_BYTES = 1 << 20
HANDOVER_SECONDS = 0.05  # the longest wait for the thread, if the descriptor has room
DRAIN_SECONDS = 1.0  # the longest wait for the reader before the process ends


def describe_drops(count: int, cause: str = "was not read") -> str:
    """Return the message that stands in for dropped lines."""
    return f"{counted(count, 'log line was', 'log lines were')} dropped: the output {cause}"


class LineWriter:
    """Writes to a descriptor without waiting for its reader. Any thread may use it.

    ``format_notice`` turns the message about dropped lines into a line. It and ``on_error``, which
    follows each failed write, run in the writer's thread.
    """

    def __init__(self, descriptor: int, on_error: Callable[[], None] = lambda: None) -> None:
        self.descriptor = descriptor
        self.format_notice: Callable[[str], str] = "anchor: {}".format
        self.dropped_lines = 0
        self.error: OSError | None = None  # of the last write that failed
        self._on_error = on_error
        self._lines: deque[bytes] = deque()
        self._size_bytes = 0
        self._unreported_lines = 0
        self._in_flight = b""
        self._mutex = RLock()  # A finalizer or a signal handler may write at any point.
        self._running: LockType | None = None  # locked until the thread has written everything

    def write(self, lines: bytes) -> None:
        """Write or buffer complete lines."""
        with self._mutex:
            self._lines.append(lines)
            self._size_bytes += len(lines)
            while self._size_bytes > BUFFER_BYTES and len(self._lines) > 1:
                count = self._pop().count(b"\n")
                self.dropped_lines += count
                self._unreported_lines += count
            if self._running is not None:
                return
            running = self._running = _locked()
        has_room = self._has_room(0)
        try:
            self._start_thread(running)
        except RuntimeError:  # The process is at its limit of threads, or is exiting.
            self._run(running, may_block=False)
        if has_room:
            _await(running, HANDOVER_SECONDS)

    def drain(self, seconds: float = DRAIN_SECONDS) -> None:
        """Wait a limited time until everything is written. This blocks the event loop too."""
        if self._lines:
            self.write(b"")
        if (running := self._running) is not None:
            _await(running, seconds)

    def resume_after_fork(self) -> None:
        """Take over the parent's lines, whose thread does not exist in the child."""
        self._mutex, self._running = RLock(), None
        self._lines.appendleft(self._in_flight)
        self._size_bytes, self._in_flight = sum(map(len, self._lines)), b""

    def _start_thread(self, running: LockType) -> None:
        # The thread inherits the mask. It must not take a signal that the main thread has blocked.
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, _ALL_SIGNALS)
        try:
            start_new_thread(self._run, (running,))
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    def _run(self, running: LockType, *, may_block: bool = True) -> None:
        while True:
            with self._mutex:
                if not (self._lines and (may_block or self._has_room(0))):
                    self._running = None
                    break
                unreported, self._unreported_lines = self._unreported_lines, 0
                lines = self._pop()
                # A pipe does not mix a write of up to PIPE_BUF with those of other processes.
                while self._lines and len(lines) + len(self._lines[0]) <= PIPE_BUF:
                    lines += self._pop()
                self._in_flight = lines
            if unreported:
                notice = self.format_notice(describe_drops(unreported))
                self._send(f"{notice}\n".encode(errors="backslashreplace"))
            is_sent = self._send(lines)
            with self._mutex:
                self._in_flight = b""
                self.dropped_lines += 0 if is_sent else lines.count(b"\n")
        running.release()

    def _pop(self) -> bytes:
        lines = self._lines.popleft()
        self._size_bytes -= len(lines)
        return lines

    def _send(self, content: bytes) -> bool:
        while content:
            try:
                content = content[os.write(self.descriptor, content) :]
            except BlockingIOError:  # Another process has made the descriptor non-blocking.
                self._has_room(None)
            except OSError as error:
                self.error = error
                self._on_error()
                return False
        return True

    def _has_room(self, seconds: float | None) -> bool:
        try:
            return bool(select([], [self.descriptor], [], seconds)[1])
        except OSError, ValueError:  # The write reports it.
            return True


_ALL_SIGNALS = frozenset(map(int, signal.valid_signals()))


def _locked() -> LockType:
    lock = allocate_lock()
    lock.acquire()
    return lock


def _await(lock: LockType, seconds: float) -> None:
    if lock.acquire(timeout=seconds):
        lock.release()


class _Stream(io.TextIOBase):
    """A text stream on a ``LineWriter``. ``flush`` does not wait."""

    def __init__(self, writer: LineWriter, encoding: str) -> None:
        self.writer = writer
        self._encoding = encoding
        self._incomplete_line = ""

    def fileno(self) -> int:
        return self.writer.descriptor

    def isatty(self) -> bool:
        return os.isatty(self.writer.descriptor)

    def write(self, text: str) -> int:
        lines, newline, self._incomplete_line = (self._incomplete_line + text).rpartition("\n")
        if newline:
            self.writer.write((lines + newline).encode(self._encoding, "backslashreplace"))
        return len(text)


def unblock_stderr() -> None:
    """Send standard error through a ``LineWriter``, unless it is a file, which has no reader.

    Replacing ``sys.stderr`` covers the log, and also the tracebacks that Python and gevent print.
    """
    with suppress(OSError, ValueError):  # It has no descriptor.
        descriptor = sys.stderr.fileno()
        if stderr_writer() is None and not stat.S_ISREG(os.fstat(descriptor).st_mode):
            writer = LineWriter(descriptor)
            sys.stderr = _Stream(writer, sys.stderr.encoding)
            os.register_at_fork(after_in_child=writer.resume_after_fork)
            atexit.register(writer.drain)


def stderr_writer() -> LineWriter | None:
    """Return the writer that ``unblock_stderr`` has installed, if any."""
    stream: object = sys.stderr
    return stream.writer if isinstance(stream, _Stream) else None


def drain_stderr() -> None:
    """Wait a limited time for the buffered lines. Call this before ``os._exit`` or ``exec``."""
    if (writer := stderr_writer()) is not None:
        writer.drain()


_failed_stderr_lines = 0


def count_failed_stderr_line() -> None:
    """Count a line that was lost without a ``LineWriter``, as in a file on a full disk."""
    global _failed_stderr_lines  # noqa: PLW0603 - a process has one standard error
    _failed_stderr_lines += 1


def dropped_stderr_lines() -> int:
    """Return how many lines of standard error were lost."""
    writer = stderr_writer()
    return _failed_stderr_lines + (0 if writer is None else writer.dropped_lines)
