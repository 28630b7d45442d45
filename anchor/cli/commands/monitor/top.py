"""The ``top`` subcommand: prints the load once, or shows it live."""

from __future__ import annotations

import os
import select
import sys
import termios
import time
import tty
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Self

from anchor.cli.options import value_types
from anchor.cli.options.options import OWN, Option
from anchor.cli.parse.subcommands import Subcommand
from anchor.cli.remote.history import write_lines
from anchor.cli.remote.routes import fetch, reading
from anchor.cli.terminal.output import OK, describe_error, write_json
from anchor.cli.terminal.streams import write_unescaped
from anchor.client import ClientError
from anchor.conventions.text import printable
from anchor.reports.lines import Style
from anchor.reports.top import format_load

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client
    from anchor.reports.lines import Line

_ROUTE = "/top"
_LIVE_SECONDS, _LIVE_LIMIT = 10, 50
_REFRESH_SECONDS = 1.0
_ORDERS = {"r": "requests", "b": "bytes"}


def run(client: Client, plan: RunSubcommand) -> int:
    """Show the load until the user quits. Print it once if the output is not a terminal."""
    options = plan.options
    order = options.get("by", "requests")
    seconds, limit = options.get("seconds"), options.get("limit")
    get = partial(fetch, client, _ROUTE, prefix=plan.operands[0] if plan.operands else None)
    has_screen = sys.stdout.isatty() and os.environ.get("TERM") != "dumb"
    if has_screen and not (plan.as_json or options.get("once")):
        _follow(partial(get, seconds=seconds or _LIVE_SECONDS, limit=limit or _LIVE_LIMIT), order)
        return OK
    load = get(seconds=seconds, limit=limit)
    if plan.as_json:
        write_json(load)
    else:
        with reading(_ROUTE):
            lines = format_load(load, order)
        write_lines(lines)
    return OK


def _follow(get: Callable[[], dict[str, Any]], order: str) -> None:
    """Redraw every second. Only the first request may fail: later errors are shown and retried."""
    load, failure = get(), ""
    refresh_at = time.monotonic() + _REFRESH_SECONDS
    with Screen() as screen:
        while True:
            footer: Line = [(f"by {order}   r requests   b bytes   q quit", Style.FAINT)]
            if failure:
                footer = [(f"Retrying; these figures are old: {printable(failure)}", Style.REMOVED)]
            with reading(_ROUTE):
                lines = format_load(load, order, screen.height - 2)
            screen.draw(lines, footer)
            key = screen.read_key(max(0.0, refresh_at - time.monotonic()))
            if key == "q":
                return
            order = _ORDERS.get(key, order)
            if time.monotonic() >= refresh_at:
                try:
                    load, failure = get(), ""
                except ClientError as error:
                    failure = describe_error(error)
                refresh_at = time.monotonic() + _REFRESH_SECONDS


# --------------------------------------------------------------------- screen
# Redraws a terminal in place and reads single keys.
#
# As with ``top(1)``, the last frame stays on the screen. No display mode outlasts a frame, so the
# terminal remains usable if the process is suspended or killed.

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


OPTIONS = (
    Option("once", "", value_types.boolean, OWN, "print the last minute and exit", "switch"),
    Option("by", "ORDER", value_types.OneOf("requests", "bytes"), OWN,
           "rank by requests (default) or bytes"),
    Option("seconds", "N", value_types.integer(5, 60), OWN,
           "the period, 5 to 60 (default 60, live 10)"),
    Option("limit", "N", value_types.integer(1, 100), OWN, "rows per table (default 10)"),
)  # fmt: skip

SUBCOMMANDS = {
    "top": Subcommand(
        run, (0, 1),
        "Ranks them across all members, and lists the watchers that are behind. On a terminal it "
        "shows the last 10 seconds and refreshes until you press q; otherwise it prints the last "
        "minute. PREFIX narrows the keys, prefixes and watchers (see 'help monitoring').",
        options=OPTIONS,
    ),
}  # fmt: skip
