"""Child processes that never outlive their parent, with line-by-line output.

Each child leads its own process group, so that the terminal's Ctrl-C reaches only the parent and a
kill reaches the child's descendants. On Linux, the kernel sends the child SIGTERM when the parent
dies, even by ``kill -9``. These are our own programs; :mod:`anchor.agent.runner` runs a user's.
"""

from __future__ import annotations

import os
import signal
import subprocess
import threading
from typing import IO, TYPE_CHECKING

from anchor.agent.runner.reaper import PR_SET_PDEATHSIG, prctl, signal_group

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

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


def _lines(output: IO[bytes]) -> Iterator[bytes]:
    while line := output.readline(MAX_LINE_BYTES):
        yield line.rstrip(b"\r\n")


def _die_with_parent(parent: int) -> Callable[[], None]:
    def set_death_signal() -> None:
        prctl(PR_SET_PDEATHSIG, signal.SIGTERM)
        if os.getppid() != parent:  # the parent died before prctl
            os.kill(os.getpid(), signal.SIGTERM)

    return set_death_signal
