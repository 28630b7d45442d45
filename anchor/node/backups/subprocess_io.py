"""A program of ours in a process of its own, beside a node: it reads a line, and writes lines.

The usual ways are closed here. gevent has taken the place of ``subprocess``, and forks: a node may
be large and has threads. ``posix_spawn`` copies nothing, and takes a ms.
"""

from __future__ import annotations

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
"""The lowest."""

_POLL_SECONDS = 0.2
_PIECE_BYTES = 1 << 16

# It has none of our files and sockets, and finds all that this process does, however it was
# installed. A module that was imported by its name would bring the package that it is in. In a
# session of its own a terminal's Ctrl-C does not reach it; and there Linux shares the processor out
# between sessions first (sched(7), autogroups), so that a low priority among ours would not do.
_BEGINNING = """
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


class Program:
    """One run. ``line`` is all it gets to read; its input ends with ``end``, or with this process.

    Raises OSError if it cannot be started. Greenlets block here, the hub does not.
    """

    def __init__(self, path: Path, line: bytes) -> None:
        arguments = ["-I", "-S", "-c", _BEGINNING, str(PRIORITY), str(path), *sys.path]
        its_input, self._input = os.pipe()
        self._output, its_output = os.pipe()
        try:
            self._pid: int = get_original("os", "posix_spawn")(
                sys.executable,
                [sys.executable, *arguments],
                os.environ,
                file_actions=[
                    (os.POSIX_SPAWN_DUP2, its_input, 0),
                    (os.POSIX_SPAWN_DUP2, its_output, 1),
                    (os.POSIX_SPAWN_DUP2, its_output, 2),
                ],
            )
        except OSError:
            self._close()
            raise
        finally:
            os.close(its_input)
            os.close(its_output)
        self._burial = gevent.spawn(self._bury)
        make_nonblocking(self._input)  # it may be long until somebody reads there
        make_nonblocking(self._output)
        with suppress(BrokenPipeError):  # its last words say why
            while line:
                line = line[nb_write(self._input, line) :]

    def lines(self, silence_seconds: float) -> Iterator[bytes]:
        """Give what it writes, line by line; raises gevent.Timeout after so long a silence."""
        rest = b""
        while True:
            with gevent.Timeout(silence_seconds):
                piece = nb_read(self._output, _PIECE_BYTES)
            if not piece:
                return
            *lines, rest = (rest + piece).split(b"\n")
            yield from lines

    def end(self, how: signal.Signals = signal.SIGTERM) -> None:
        """Tell it to end, and do not wait for that."""
        self._close()
        if not self._burial.ready():
            with suppress(ProcessLookupError):
                os.kill(self._pid, how)

    def has_ended(self, seconds: float) -> bool:
        """Wait so long for its end, and say whether it came: the kernel may not let it."""
        self._burial.join(seconds)
        return self._burial.ready()

    def _close(self) -> None:
        for end in (self._input, self._output):
            os.close(end)

    def _bury(self) -> None:
        """Take note of its end, or it would stay a zombie."""
        wait = get_original("os", "waitpid")
        with suppress(ChildProcessError):
            while not wait(self._pid, os.WNOHANG)[0]:
                gevent.sleep(_POLL_SECONDS)
