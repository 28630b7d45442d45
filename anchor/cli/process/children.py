"""Child processes that never outlive their parent, with line-by-line output.

Each child leads its own process group, so that the terminal's Ctrl-C reaches only the parent and a
kill reaches the child's descendants. On Linux, the kernel sends the child SIGTERM when the parent
dies, even by ``kill -9``.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import queue
import signal
import subprocess
import sys
import threading
from typing import IO, TYPE_CHECKING

from anchor.system.plurals import counted

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

_PR_SET_PDEATHSIG = 1

MAX_BUFFERED_LINES = 10_000
"""Lines to buffer for a stalled terminal.

Further lines are dropped, because a node that blocked on its log would miss heartbeats.
"""

MAX_LINE_BYTES = 64 * 1024


class Child:
    """A child process. The ``on_line`` and ``on_exit`` callbacks run in background threads."""

    def __init__(self, name: str, command: Sequence[str], environ: Mapping[str, str]) -> None:
        self.name = name
        self._process = subprocess.Popen(  # noqa: S603 - our own program
            command,
            env=environ,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            process_group=0,
            preexec_fn=_die_with_parent(os.getpid()),  # noqa: PLW1509 - no thread has been started yet
        )
        self.pid = self._process.pid
        self._reader: threading.Thread | None = None

    @property
    def exit_code(self) -> int | None:
        """None while the child runs; the negated signal number if a signal killed it."""
        return self._process.returncode

    def watch(
        self, on_line: Callable[[Child, bytes], None], on_exit: Callable[[Child], None]
    ) -> None:
        """Start the threads that report the child's output and exit."""
        output = self._process.stdout
        assert output is not None  # noqa: S101 - stdout is a pipe

        def read() -> None:
            with output:
                for line in _lines(output):
                    on_line(self, line)

        def wait() -> None:
            self._process.wait()
            # Terminate its orphaned descendants; kill() removes any that remain.
            signal_group(self.pid, signal.SIGTERM)
            on_exit(self)

        self._reader = threading.Thread(target=read, daemon=True, name=f"{self.name} output")
        self._reader.start()
        threading.Thread(target=wait, daemon=True, name=f"{self.name} end").start()

    def finish_output(self, timeout: float) -> None:
        """Wait up to ``timeout`` for the end of output; a descendant may hold the pipe open."""
        if self._reader is not None:
            self._reader.join(timeout)

    def stop(self) -> None:
        """Send SIGTERM to the child."""
        if self.exit_code is None:
            self._process.terminate()

    def kill(self) -> None:
        """Send SIGKILL to the child and its descendants."""
        signal_group(self.pid, signal.SIGKILL)


def signal_group(group: int, number: int) -> bool:
    """Signal a process group; return False if it no longer exists."""
    try:
        os.killpg(group, number)
    except (ProcessLookupError, PermissionError):
        return False
    return True


def describe_exit(code: int) -> str:
    """Describe an exit code: ``exited with 1``, ``was killed by SIGKILL``."""
    if code >= 0:
        return f"exited with {code}"
    try:
        return f"was killed by {signal.Signals(-code).name}"
    except ValueError:
        return f"was killed by signal {-code}"


def _lines(output: IO[bytes]) -> Iterator[bytes]:
    while line := output.readline(MAX_LINE_BYTES):
        yield line.rstrip(b"\r\n")


def _die_with_parent(parent: int) -> Callable[[], None] | None:
    if not sys.platform.startswith("linux"):
        return None
    try:
        prctl = ctypes.CDLL(None).prctl
    except (OSError, AttributeError):
        return None

    def set_death_signal() -> None:
        prctl(_PR_SET_PDEATHSIG, signal.SIGTERM)
        if os.getppid() != parent:  # the parent died before prctl
            os.kill(os.getpid(), signal.SIGTERM)

    return set_death_signal


class Printer:
    """Prints lines from its own thread, so that a stalled terminal blocks no other thread."""

    def __init__(self, stream: IO[bytes], on_broken: Callable[[], None]) -> None:
        self._stream = stream
        self._on_broken = on_broken
        self._queue: queue.Queue[bytes | None] = queue.Queue(MAX_BUFFERED_LINES)
        self._dropped = 0
        self.error: OSError | None = None
        """Why printing stopped."""
        self._thread = threading.Thread(target=self._run, daemon=True, name="printer")

    def start(self) -> None:
        self._thread.start()

    def print_line(self, line: bytes) -> None:
        """Queue a line for printing, or drop it if the queue is full."""
        try:
            self._queue.put_nowait(line)
        except queue.Full:
            self._dropped += 1

    def finish(self, timeout: float) -> None:
        """Print the remaining lines, waiting a limited time."""
        with contextlib.suppress(queue.Full):
            self._queue.put(None, timeout=timeout)
        self._thread.join(timeout)

    def _run(self) -> None:
        broken = False
        while (line := self._queue.get()) is not None:
            if broken:
                continue  # keep draining the queue until finish()
            if self._dropped:
                dropped = counted(self._dropped, "line was", "lines were")
                line = f"... {dropped} dropped here\n".encode() + line
                self._dropped = 0
            try:
                self._stream.write(line + b"\n")
                self._stream.flush()
            except (OSError, ValueError) as error:
                broken = True
                self.error = error if isinstance(error, OSError) else None
                self._on_broken()
