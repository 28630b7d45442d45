"""Runs a Python script as a child process, by default at low priority, and reads its output lines.

``subprocess`` is not used because gevent's replacement forks, and a node may be large and has
threads. ``posix_spawn`` copies nothing and takes about 1 ms.
"""

from __future__ import annotations

import fcntl
import os
import signal
import sys
from contextlib import suppress
from typing import TYPE_CHECKING

import gevent
from gevent.monkey import get_original
from gevent.os import make_nonblocking, nb_read, nb_write

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

PRIORITY = 19
"""The lowest scheduling priority."""

_POLL_SECONDS = 0.2
_READ_BYTES = 1 << 16
_PIPE_BYTES = 1 << 20  # a busy event loop refills the pipe only once per iteration

# The child closes our descriptors and inherits ``sys.path``, so it works with any kind of
# installation. It runs the script by path, because an import would load the enclosing package. Its
# own session keeps a terminal's Ctrl-C away. Linux divides CPU time between sessions first
# (autogroups, sched(7)), so the session needs a low priority too.
_PRELUDE = """
import os, runpy, sys
priority, path, *sys.path = sys.argv[1:]
os.closerange(3, 1 << 16)
os.setsid()
os.nice(int(priority))
try:
    with open("/proc/self/autogroup", "w") as group:
        group.write(priority)
except OSError:
    pass
runpy.run_path(path, run_name="__main__")
"""


class ChildProcess:
    """One run of a script, whose input starts with ``line``.

    The child's stdin stays open until ``terminate`` is called or this process exits. The
    constructor raises OSError if the child cannot start. Methods block the calling greenlet, not
    the event loop.
    """

    def __init__(
        self, path: Path, line: bytes, *, is_urgent: bool = False, niceness: int = PRIORITY
    ) -> None:
        """An urgent child has this process's priority, so a busy machine does not starve it."""
        priority = 0 if is_urgent else min(niceness, PRIORITY)
        arguments = ["-I", "-S", "-c", _PRELUDE, str(priority), str(path), *sys.path]
        child_stdin, self._input = os.pipe()
        self._output, child_stdout = os.pipe()
        try:
            self._pid: int = get_original("os", "posix_spawn")(
                sys.executable,
                [sys.executable, *arguments],
                os.environ,
                file_actions=[
                    (os.POSIX_SPAWN_DUP2, child_stdin, 0),
                    (os.POSIX_SPAWN_DUP2, child_stdout, 1),
                    (os.POSIX_SPAWN_DUP2, child_stdout, 2),
                ],
            )
        except OSError:
            self._close()
            raise
        finally:
            os.close(child_stdin)
            os.close(child_stdout)
        self._reaper = gevent.spawn(self._reap)
        make_nonblocking(self._input)  # the child may be slow to start reading
        make_nonblocking(self._output)
        with suppress(AttributeError, OSError):  # only Linux has this, and may refuse
            fcntl.fcntl(self._input, fcntl.F_SETPIPE_SZ, _PIPE_BYTES)
        self.send(line)

    def send(self, content: bytes) -> None:
        """Write to the child's stdin, and wait while the pipe is full."""
        rest = memoryview(content)
        with suppress(BrokenPipeError):  # the child's output explains why it exited
            while rest:
                rest = rest[nb_write(self._input, rest) :]

    def lines(self, idle_timeout_seconds: float | None) -> Iterator[bytes]:
        """Yield the child's output lines. Raises gevent.Timeout after that long without output."""
        rest = b""
        while True:
            with gevent.Timeout(idle_timeout_seconds):
                chunk = nb_read(self._output, _READ_BYTES)
            if not chunk:
                return
            *lines, rest = (rest + chunk).split(b"\n")
            yield from lines

    def terminate(self, signal_number: signal.Signals = signal.SIGTERM) -> None:
        """Close the pipes and signal the child, without waiting for it to exit."""
        self._close()
        if not self._reaper.ready():
            with suppress(ProcessLookupError):
                os.kill(self._pid, signal_number)

    def wait_for_exit(self, seconds: float | None) -> bool:
        """Wait up to ``seconds`` for the exit.

        A child that is blocked in the kernel may not exit.
        """
        self._reaper.join(seconds)
        return self._reaper.ready()

    def _close(self) -> None:
        for descriptor in (self._input, self._output):
            os.close(descriptor)

    def _reap(self) -> None:
        """Reap the child so that it does not remain a zombie."""
        wait = get_original("os", "waitpid")
        with suppress(ChildProcessError):
            while not wait(self._pid, os.WNOHANG)[0]:
                gevent.sleep(_POLL_SECONDS)
