"""A pseudo-terminal whose screen is emulated by pyte."""

from __future__ import annotations

import contextlib
import fcntl
import os
import pty
import select
import signal
import struct
import subprocess
import termios
import time
from typing import TYPE_CHECKING, Self

import pyte

from tests.support.cli.processes import COMMAND, ROOT, environment
from tests.support.waiting import eventually

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from types import TracebackType

    from anchor.tui.live import LiveDashboard

TIMEOUT_SECONDS = 60.0
ALTERNATE_SCREEN = (b"\x1b[?1049h", b"\x1b[?1049l")


class Terminal:
    """Runs anchor, or another ``command``, on its own terminal for the duration of ``with``."""

    def __init__(
        self,
        *arguments: str,
        command: Sequence[str] = COMMAND,
        size: tuple[int, int] = (100, 30),
        **environ: str,
    ) -> None:
        self.screen = pyte.Screen(*size)
        self._stream = pyte.ByteStream(self.screen)
        self.written = b""
        self._ours, theirs = self._open = list(pty.openpty())
        self._set_size(*size)
        self.modes = termios.tcgetattr(theirs)
        self._theirs = theirs  # kept open, or the last output would be lost
        # Importing readline exports the size of the test runner's terminal.
        inherited = {k: v for k, v in environment().items() if k not in {"COLUMNS", "LINES"}}
        self.process = subprocess.Popen(
            [*command, *arguments],
            stdin=theirs,
            stdout=theirs,
            stderr=theirs,
            cwd=ROOT,
            env=inherited | {"TERM": "xterm-256color", "LANG": "C.UTF-8", **environ},
            start_new_session=True,
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if error is not None:
            print(self.text)
        if self.process.poll() is None:
            self.process.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.process.wait(TIMEOUT_SECONDS)
        self.process.kill()
        self.hang_up()

    def hang_up(self) -> None:
        """Close the terminal, as when a window is closed or a connection breaks."""
        while self._open:  # close each only once, because descriptors are reused
            os.close(self._open.pop())

    @property
    def text(self) -> str:
        """The text on the screen."""
        return "\n".join(line.rstrip() for line in self.screen.display)

    def read(self, seconds: float) -> bytes:
        """Process the program's output for this many seconds, and return it."""
        deadline = time.monotonic() + seconds
        output = b""
        while (remaining := deadline - time.monotonic()) > 0:
            if select.select([self._ours], [], [], remaining)[0]:
                chunk = os.read(self._ours, 1 << 16)
                self._stream.feed(chunk)
                output += chunk
        self.written += output
        return output

    def until(
        self, condition: Callable[[str], bool], seconds: float = TIMEOUT_SECONDS, what: str = ""
    ) -> float:
        """Wait until the screen satisfies a condition; return the seconds that it took."""
        started_at = time.monotonic()
        while not condition(self.text):
            assert time.monotonic() < started_at + seconds, f"not within {seconds} s: {what}"
            self.read(0.005)
        return time.monotonic() - started_at

    def shows(self, text: str, seconds: float = TIMEOUT_SECONDS) -> float:
        """Wait until a text is on the screen; return the seconds that it took."""
        return self.until(lambda shown: text in shown, seconds, text)

    def type(self, keys: str | bytes) -> None:
        """Press keys."""
        os.write(self._ours, keys.encode() if isinstance(keys, str) else keys)

    def submit(self, text: str, label: str = "") -> None:
        """Type a line into the dashboard. An Enter that came with it would count as pasted."""
        self.type(text)
        self.shows(label + text)
        self.type("\r")

    def resize(self, columns: int, lines: int) -> None:
        """Resize the terminal and clear its screen."""
        self.screen.erase_in_display(2)
        self.screen.resize(lines, columns)
        self._set_size(columns, lines)
        with contextlib.suppress(ProcessLookupError):
            self.process.send_signal(signal.SIGWINCH)

    def _set_size(self, columns: int, lines: int) -> None:
        fcntl.ioctl(self._ours, termios.TIOCSWINSZ, struct.pack("HHHH", lines, columns, 0, 0))

    def end(self) -> int:
        """Wait until the program has ended, and return its exit code."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while self.process.poll() is None and time.monotonic() < deadline:
            self.read(0.02)
        while select.select([self._ours], [], [], 0)[0]:  # on a busy machine, a lot may be left
            self.read(0.02)
        return self.process.wait(0.1)

    @property
    def is_restored(self) -> bool:
        """Whether the program has restored the terminal's modes, screen and cursor."""
        entered, left = (self.written.rfind(sequence) for sequence in ALTERNATE_SCREEN)
        shown = self.written.rfind(b"\x1b[?25h") > self.written.rfind(b"\x1b[?25l")
        return left >= entered and shown and termios.tcgetattr(self._theirs) == self.modes


def shows(live: LiveDashboard, *texts: str) -> str:
    """Wait until all these texts are on the screen, and return the screen."""

    def check() -> str:
        live.process_messages()
        screen = "\n".join(live.dashboard.draw(100, 30).lines())
        return screen if all(text in screen for text in texts) else ""

    return eventually(f"the dashboard shows {texts}", check)
