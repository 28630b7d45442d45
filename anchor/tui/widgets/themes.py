"""Maps styles to terminal colours, and other characters to ASCII for terminals that need it.

The background is the terminal's default. Themes use xterm colour numbers; a terminal with fewer
than 256 colours gets the nearest of the basic eight.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.frozen import frozen
from anchor.tui.widgets.canvas import Ink
from anchor.tui.widgets.text import width_of

if TYPE_CHECKING:
    from collections.abc import Mapping

DEFAULT = -1  # the terminal's own colour
NORMAL, BOLD, REVERSE = 0, 1, 3  # attributes, as asciimatics numbers them

Look = tuple[int, int, int]
"""Foreground, attribute, background."""


@frozen
class Theme:
    """The foreground and attribute of each style, and the background of highlighted cells."""

    inks: Mapping[Ink, tuple[int, int]]
    marked: int | None  # None means reverse video

    def look(self, ink: Ink, *, marked: bool) -> Look:
        """Return the colours for a cell."""
        colour, attribute = self.inks[ink]
        if not marked:
            return colour, attribute, DEFAULT
        if self.marked is None:
            return DEFAULT, REVERSE, DEFAULT
        return colour, attribute, self.marked


MONOCHROME = Theme(
    {ink: (DEFAULT, BOLD if ink in {Ink.STRONG, Ink.WARN, Ink.BAD} else NORMAL) for ink in Ink},
    marked=None,
)

_FEW_COLOURS = Theme(
    {
        Ink.PLAIN: (DEFAULT, NORMAL),
        Ink.FAINT: (DEFAULT, NORMAL),
        Ink.STRONG: (DEFAULT, BOLD),
        Ink.ACCENT: (6, NORMAL),
        Ink.GOOD: (2, NORMAL),
        Ink.WARN: (3, BOLD),
        Ink.BAD: (1, BOLD),
    },
    marked=None,
)

_MANY_COLOURS = {
    "dark": Theme(
        {
            Ink.PLAIN: (252, NORMAL),
            Ink.FAINT: (244, NORMAL),
            Ink.STRONG: (255, BOLD),
            Ink.ACCENT: (74, NORMAL),
            Ink.GOOD: (78, NORMAL),
            Ink.WARN: (221, NORMAL),
            Ink.BAD: (203, NORMAL),
        },
        marked=238,
    ),
    "light": Theme(
        {
            Ink.PLAIN: (236, NORMAL),
            Ink.FAINT: (243, NORMAL),
            Ink.STRONG: (232, BOLD),
            Ink.ACCENT: (25, NORMAL),
            Ink.GOOD: (28, NORMAL),
            Ink.WARN: (130, BOLD),
            Ink.BAD: (160, BOLD),
        },
        marked=253,
    ),
}

THEMES = (*_MANY_COLOURS, "mono")
"""The names of all themes."""


def theme_of(name: str, colours: int) -> Theme:
    """Return the variant of a theme for a terminal with this many colours."""
    if name == "mono" or colours < 8:
        return MONOCHROME
    return _MANY_COLOURS[name] if colours >= 256 else _FEW_COLOURS


_ASCII = {
    **dict(zip("▁▂▃▄▅▆▇█", "..:-=+*#", strict=True)),
    "▀": '"', "━": "=", "─": "-", "│": "|", "●": "*", "•": "*", "○": "o", "◐": "+", "▸": ">",
    "·": "-", "\N{EN DASH}": "-", "…": "~", "↵": "^", "←": "<", "→": ">", "↑": "^", "↓": "v",
}  # fmt: skip


def in_ascii(character: str) -> str:
    """Return an ASCII replacement with the same width as the character."""
    if character.isascii():
        return character
    return _ASCII.get(character, "?" * width_of(character))
