"""Redraws a terminal in place and reads single keys.

As with ``top(1)``, the last frame stays on the screen. No display mode outlasts a frame, so the
terminal remains usable if the process is suspended or killed.
"""

from __future__ import annotations

import os
import select
import sys
import termios
import time
import tty
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Self

from anchor.cli.terminal.streams import write_unescaped
from anchor.reports.lines import Style

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.reports.lines import Line


_HOME, _ERASE_LINE, _ERASE_BELOW = "\x1b[H", "\x1b[2K", "\x1b[J"  # ECMA-48
_NO_WRAP, _WRAP = "\x1b[?7l", "\x1b[?7h"
_STDIN = 0
_DEFAULT_SIZE = 80, 24


def _size() -> tuple[int, int]:
    """Return the terminal's columns and lines.

    ``shutil`` would prefer ``COLUMNS`` and ``LINES``, which do not follow a resize. A frame that is
    too high scrolls its first rows off the screen.
    """
    with suppress(OSError):  # The terminal may have hung up.
        columns, lines = os.get_terminal_size()
        if columns and lines:  # A serial line reports neither.
            return columns, lines
    return _DEFAULT_SIZE


class Screen:
    """The terminal on standard output. Enter it with ``with``. Lines must be printable."""

    def __init__(self) -> None:
        self._has_color = not os.environ.get("NO_COLOR")
        self._modes: list[Any] | None = None  # of standard input, if that is a terminal

    @property
    def height(self) -> int:
        """The current number of lines."""
        return _size()[1]

    def __enter__(self) -> Self:
        with suppress(termios.error):
            self._modes = termios.tcgetattr(_STDIN)
        write_unescaped(b"\n" * (self.height - 1))  # Earlier output moves into the scrollback.
        return self

    def __exit__(self, *_: object) -> None:
        if self._modes is not None:
            with suppress(termios.error):  # The terminal may have hung up.
                termios.tcsetattr(_STDIN, termios.TCSAFLUSH, self._modes)
        write_unescaped(f"\r{_ERASE_LINE}".encode())

    def draw(self, lines: Sequence[Line], footer: Line) -> None:
        """Replace the screen's content. What does not fit is cut off, except for the footer."""
        if self._modes is not None:
            with suppress(termios.error):  # each time, because a shell resets it after Ctrl-Z
                tty.setcbreak(_STDIN, termios.TCSANOW)
        width, height = _size()
        shown = [*lines[: max(0, height - 2)], [], footer]
        body = "\n".join(_ERASE_LINE + self._styled(line, width - 1) for line in shown)
        frame = f"{_NO_WRAP}{_HOME}{body}{_ERASE_BELOW}{_WRAP}"
        write_unescaped(frame.encode(sys.stdout.encoding, "backslashreplace"))

    def _styled(self, line: Line, width: int) -> str:
        parts = []
        for text, style in line:
            shown, width = text[:width], max(0, width - len(text))
            is_styled = self._has_color and style is not Style.PLAIN
            parts.append(f"\x1b[{style.value}m{shown}\x1b[m" if is_styled else shown)
        return "".join(parts)

    def read_key(self, timeout_seconds: float) -> str:
        """Wait for a key and return it, or "" after the timeout. The end of input is ``q``."""
        if self._modes is None:
            time.sleep(timeout_seconds)
            return ""
        if not select.select([_STDIN], [], [], timeout_seconds)[0]:
            return ""
        try:
            return os.read(_STDIN, 1).decode("latin-1").lower() or "q"
        except OSError:  # The terminal has hung up.
            return "q"
