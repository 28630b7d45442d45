"""Shows canvases on the terminal, reads keys and clicks, and restores the terminal on exit.

It uses asciimatics' ``Screen``, which sends only changed cells. For speed, only rows that differ
from the last frame are passed to it, as runs of equally styled cells.

A key's name is a printable character, or a word such as ``enter``, ``up`` or ``ctrl-u``.
Pasted text arrives as one key (:mod:`anchor.tui.paste`).
"""

from __future__ import annotations

import contextlib
import curses
import itertools
import os
import select
import signal
import struct
import sys
import termios
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Self

from asciimatics.event import KeyboardEvent, MouseEvent
from asciimatics.screen import Screen

from anchor.tui import paste
from anchor.tui.themes import theme_of, to_ascii

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from anchor.tui.canvas import Canvas, Cell

ESCAPE_MS = 25
"""How long curses waits for the rest of an escape sequence; its default is one second."""

_REQUIRED_CAPABILITIES = (
    *("cup", "clear", "el", "ri", "ind", "sgr0", "bold", "rev", "smul", "civis", "cnorm"),
    *("setaf", "setab", "op"),
)
"""The terminfo capabilities that asciimatics assumes."""


@dataclass(frozen=True, slots=True)
class Click:
    """A left click on a cell."""

    x: int
    y: int


def unsupported_reason(environ: Mapping[str, str]) -> str:
    """Return why this terminal cannot show the dashboard, or "" if it can."""
    if not (sys.stdin.isatty() and sys.stdout.isatty()):
        return "this is not a terminal"
    name = environ.get("TERM", "")
    try:
        curses.setupterm(name or "unknown")
        is_capable = all(curses.tigetstr(capability) for capability in _REQUIRED_CAPABILITIES)
    except curses.error:
        advice = "install ncurses-base" if name == "xterm-256color" else "try TERM=xterm-256color"
        return f"TERM={name} is unknown here; {advice}"
    return "" if is_capable else f"the terminal TERM={name} lacks required capabilities"


class Terminal:
    """A context manager that takes over the terminal."""

    def __init__(self, theme: str, *, ascii_only: bool) -> None:
        self._theme_name = theme
        self._ascii_only = ascii_only
        self._shown: list[list[Cell]] = []
        self._colours: tuple[int, ...] = ()
        self._is_open = self._should_suspend = False

    def __enter__(self) -> Self:
        self._modes = termios.tcgetattr(sys.stdin)
        self._known_size = _size_now()
        os.environ.setdefault("ESCDELAY", str(ESCAPE_MS))  # curses reads it from the environment
        self._open()
        return self

    def __exit__(self, *_: object) -> None:
        if self._is_open:
            self._is_open = False
            signal.signal(signal.SIGTSTP, signal.SIG_DFL)
            with contextlib.suppress(OSError):  # the terminal may have been closed
                os.write(sys.stdout.fileno(), paste.DISABLE_BRACKETS.encode())
            self._screen.close()
        with contextlib.suppress(termios.error):  # the terminal may have been closed
            termios.tcsetattr(sys.stdin, termios.TCSADRAIN, self._modes)

    @contextlib.contextmanager
    def released(self) -> Iterator[None]:
        """Leave the terminal to another program. After an exception, it stays released."""
        self.__exit__()
        yield
        self._open()

    def handle_suspend(self) -> None:
        """Stop the process until the shell resumes it, if the user has pressed Ctrl-Z."""
        if self._should_suspend:
            self._should_suspend = False
            with self.released():
                signal.raise_signal(signal.SIGTSTP)

    def _on_suspend(self, *_: object) -> None:
        self._should_suspend = True

    def _open(self) -> None:
        # The handler of curses would take the terminal back from an editor that is resumed.
        signal.signal(signal.SIGTSTP, self._on_suspend)
        try:
            self._screen: Any = Screen.open(unicode_aware=True)
        except BaseException:
            curses.endwin()
            raise
        self._is_open = True
        # asciimatics' handler leaves and re-enters the screen, twice per resize. This one only
        # wakes the main loop, which then calls ``handle_resize``.
        signal.signal(signal.SIGWINCH, lambda *_: None)
        # Ctrl-S saves a value; by default it would suspend terminal output.
        modes = termios.tcgetattr(sys.stdin)
        modes[0] &= ~termios.IXON
        termios.tcsetattr(sys.stdin, termios.TCSADRAIN, modes)
        curses.def_prog_mode()
        # After a resize, curses has a pending clear. Do it now, or it would erase the next frame
        # when a key is read.
        window = curses.initscr()
        window.clear()
        window.refresh()
        curses.nonl()  # or a pasted CR LF would become two line breaks
        os.write(sys.stdout.fileno(), paste.ENABLE_BRACKETS.encode())
        self._theme = theme_of(self._theme_name, self._screen.colours)
        self._shown = []
        self._send_colours_once()

    def _send_colours_once(self) -> None:
        """Skip redundant colour changes, which asciimatics sends per cell for default colours."""
        change = self._screen._change_colours  # noqa: SLF001 - asciimatics has no public hook

        def change_if_new(*colours: int) -> None:
            if colours != self._colours:
                self._colours = colours
                change(*colours)

        self._screen._change_colours = change_if_new  # noqa: SLF001 - the same

    @property
    def size(self) -> tuple[int, int]:
        """Columns and rows."""
        return self._screen.width, self._screen.height

    def handle_resize(self) -> None:
        """Reopen the screen if the terminal has been resized."""
        size = _size_now(self._known_size)
        if size != self._known_size:
            self._known_size = size
            self._screen.close(restore=False)
            with contextlib.suppress(curses.error):
                curses.resizeterm(size.lines, size.columns)
            self._open()

    def draw(self, canvas: Canvas) -> None:
        """Show a canvas that has the terminal's size."""
        for y, row in enumerate(canvas.rows):
            if y >= len(self._shown) or self._shown[y] != row:
                self._draw_row(y, row)
        self._shown = canvas.rows
        self._colours = ()  # other output may have changed the colours
        self._screen.refresh()

    def _draw_row(self, y: int, row: list[Cell]) -> None:
        x = 0
        for (style, marked), run in itertools.groupby(row, key=lambda cell: cell[1:]):
            characters = [character for character, _, _ in run]
            text = "".join(map(to_ascii, characters) if self._ascii_only else characters)
            self._screen.print_at(text, x, y, *self._theme.colours_for(style, marked=marked))
            x += len(characters)

    def input(self) -> Iterator[str | Click]:
        """Yield the pending key presses and clicks. It blocks only for the rest of a paste."""
        events = list(self._pending_events())
        codes = _key_codes(events)
        if paste.is_paste(codes):
            yield self._read_paste(codes)
            return
        for event in events:
            if isinstance(event, KeyboardEvent) and (name := key_name(event.key_code)):
                yield name
            elif isinstance(event, MouseEvent) and event.buttons & MouseEvent.LEFT_CLICK:
                yield Click(event.x, event.y)

    def _read_paste(self, codes: list[int]) -> paste.Paste:
        while select.select([sys.stdin], [], [], paste.seconds_to_wait(codes))[0]:
            events = list(self._pending_events())
            if not events and not sys.stdin.isatty():
                break  # The terminal is closed.
            codes += _key_codes(events)
        return paste.Paste(paste.text_of(codes))

    def _pending_events(self) -> Iterator[object]:
        while True:
            try:
                event = self._screen.get_event()
            except ValueError, struct.error, curses.error:
                continue  # an invalid character or a partial mouse event
            if event is None:
                return
            yield event


def _key_codes(events: list[object]) -> list[int]:
    codes = (each.key_code for each in events if isinstance(each, KeyboardEvent))
    return [_CHARACTER_CODES.get(code, code) for code in codes]


def _size_now(before: tuple[int, int] = (80, 24)) -> os.terminal_size:
    try:
        return os.get_terminal_size()
    except OSError:  # a closed terminal is detected by the main loop
        return os.terminal_size(before)


_CHARACTER_CODES = {Screen.KEY_ESCAPE: 0x1B, Screen.KEY_TAB: 0x09}

_NAMES = {
    Screen.KEY_ESCAPE: "esc",
    Screen.KEY_TAB: "tab",
    Screen.KEY_BACK_TAB: "backtab",
    Screen.KEY_BACK: "backspace",
    Screen.KEY_DELETE: "delete",
    Screen.KEY_UP: "up",
    Screen.KEY_DOWN: "down",
    Screen.KEY_LEFT: "left",
    Screen.KEY_RIGHT: "right",
    Screen.KEY_HOME: "home",
    Screen.KEY_END: "end",
    Screen.KEY_PAGE_UP: "pageup",
    Screen.KEY_PAGE_DOWN: "pagedown",
    **{getattr(Screen, f"KEY_F{number}"): f"f{number}" for number in range(1, 9)},
    8: "backspace",
    10: "enter",
    13: "enter",
    127: "backspace",
}


def key_name(code: int) -> str:
    """Return the name for an asciimatics key code, or "" if the dashboard does not use it."""
    if code in _NAMES:
        return _NAMES[code]
    if 0 < code < 27:
        return f"ctrl-{chr(code + 96)}"
    character = chr(code) if 0 <= code < 0x110000 else ""
    return character if character.isprintable() else ""
