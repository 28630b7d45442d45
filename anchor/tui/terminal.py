"""The terminal: pictures out, keys and clicks in, and everything as it was at the end.

Built on asciimatics' ``Screen``, which sends only the cells that changed. It is told of whole runs
of cells, and of those rows alone that differ from the last picture.
"""

from __future__ import annotations

import contextlib
import curses
import itertools
import os
import signal
import struct
import sys
import termios
from typing import TYPE_CHECKING, Any, Self

from asciimatics.event import KeyboardEvent, MouseEvent
from asciimatics.screen import Screen

from anchor.frozen import frozen
from anchor.tui.widgets.keyboard import name_of
from anchor.tui.widgets.themes import in_ascii, theme_of

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from types import TracebackType

    from anchor.tui.widgets.canvas import Cell, Picture

ESCAPE_MS = 25
"""How long to wait for the rest of what begins like a function key; by default it is a second."""

_NEEDED = (
    *("cup", "clear", "el", "ri", "ind", "sgr0", "bold", "rev", "smul", "civis", "cnorm"),
    *("setaf", "setab", "op"),
)
"""What asciimatics takes for granted that a terminal can do, by terminfo's names."""


@frozen
class Click:
    """The left button, at a cell."""

    x: int
    y: int


def why_not(environ: Mapping[str, str]) -> str:
    """Say why there can be no dashboard here; empty if there can."""
    if not (sys.stdin.isatty() and sys.stdout.isatty()):
        return "this is no terminal"
    name = environ.get("TERM", "")
    try:
        curses.setupterm(name or "unknown")
        able = all(curses.tigetstr(capability) for capability in _NEEDED)
    except curses.error:
        return f"nothing is known here of TERM={name}, and TERM=xterm-256color may do"
    return "" if able else f"the terminal TERM={name} lacks what it takes"


class Terminal:
    """A context in which the terminal is ours."""

    def __init__(self, theme: str, *, ascii_only: bool) -> None:
        self._theme_name = theme
        self._ascii_only = ascii_only
        self._shown: list[list[Cell]] = []
        self._look: tuple[int, ...] = ()

    def __enter__(self) -> Self:
        self._modes = termios.tcgetattr(sys.stdin)
        self._known_size = _size_now()
        os.environ.setdefault("ESCDELAY", str(ESCAPE_MS))  # that is how curses is told
        self._open()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._screen.close()
        with contextlib.suppress(termios.error):  # it may be gone
            termios.tcsetattr(sys.stdin, termios.TCSADRAIN, self._modes)

    def _open(self) -> None:
        try:
            self._screen: Any = Screen.open(unicode_aware=True)
        except BaseException:
            curses.endwin()
            raise
        # What asciimatics does here leaves the screen and comes back, and does so again when curses
        # tells of the resize. Ours is only there to wake who waits: see follow_size.
        signal.signal(signal.SIGWINCH, lambda *_: None)
        # Ctrl-S saves here; by default it would stop the terminal.
        modes = termios.tcgetattr(sys.stdin)
        modes[0] &= ~termios.IXON
        termios.tcsetattr(sys.stdin, termios.TCSADRAIN, modes)
        curses.def_prog_mode()
        # After a resize curses has still to clear the screen. It would do so when the next key is
        # read, and wipe away what is drawn until then.
        window = curses.initscr()
        window.clear()
        window.refresh()
        self._theme = theme_of(self._theme_name, self._screen.colours)
        self._shown = []
        self._send_colours_once()

    def _send_colours_once(self) -> None:
        """Leave out colours that are in force: where one is the default, each cell repeats them."""
        change = self._screen._change_colours  # noqa: SLF001 - there is no other place for it

        def change_if_new(*look: int) -> None:
            if look != self._look:
                self._look = look
                change(*look)

        self._screen._change_colours = change_if_new  # noqa: SLF001 - the same

    @property
    def size(self) -> tuple[int, int]:
        """Columns and rows."""
        return self._screen.width, self._screen.height

    def follow_size(self) -> None:
        """Begin anew if it has another size now."""
        size = _size_now(self._known_size)
        if size != self._known_size:
            self._known_size = size
            self._screen.close(restore=False)
            with contextlib.suppress(curses.error):
                curses.resizeterm(size.lines, size.columns)
            self._open()

    def draw(self, picture: Picture) -> None:
        """Show a picture of the terminal's size."""
        for y, row in enumerate(picture.rows):
            if y >= len(self._shown) or self._shown[y] != row:
                self._draw_row(y, row)
        self._shown = picture.rows
        self._look = ()  # somebody else may have written meanwhile
        self._screen.refresh()

    def _draw_row(self, y: int, row: list[Cell]) -> None:
        x = 0
        for (ink, marked), run in itertools.groupby(row, key=lambda cell: cell[1:]):
            characters = [character for character, _, _ in run]
            text = "".join(map(in_ascii, characters) if self._ascii_only else characters)
            self._screen.print_at(text, x, y, *self._theme.look(ink, marked=marked))
            x += len(characters)

    def input(self) -> Iterator[str | Click]:
        """Give what was typed and clicked since the last time; never waits."""
        while True:
            try:
                event = self._screen.get_event()
            except (ValueError, struct.error, curses.error):
                continue  # bytes that are no character, or half a click
            if event is None:
                return
            if isinstance(event, KeyboardEvent) and (name := name_of(event.key_code)):
                yield name
            elif isinstance(event, MouseEvent) and event.buttons & MouseEvent.LEFT_CLICK:
                yield Click(event.x, event.y)


def _size_now(before: tuple[int, int] = (80, 24)) -> os.terminal_size:
    try:
        return os.get_terminal_size()
    except OSError:  # it is gone, which is found out elsewhere
        return os.terminal_size(before)
