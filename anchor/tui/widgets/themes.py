"""Maps styles to terminal colours, and other characters to ASCII for terminals that need it.

The background is the terminal's default. Themes use xterm colour numbers; a terminal with fewer
than 256 colours gets the nearest of the basic eight.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from anchor.tui.widgets.canvas import Style
from anchor.tui.widgets.text import width_of

if TYPE_CHECKING:
    from collections.abc import Mapping

DEFAULT = -1  # the terminal's own colour
NORMAL, BOLD, REVERSE = 0, 1, 3  # attributes, as asciimatics numbers them

Colours = tuple[int, int, int]
"""Foreground, attribute, background."""


@dataclass(frozen=True, slots=True)
class Theme:
    """The foreground and attribute of each style, and the background of highlighted cells."""

    styles: Mapping[Style, tuple[int, int]]
    marked: int | None  # None means reverse video

    def colours_for(self, style: Style, *, marked: bool) -> Colours:
        """Return the colours for a cell."""
        colour, attribute = self.styles[style]
        if not marked:
            return colour, attribute, DEFAULT
        if self.marked is None:
            return DEFAULT, REVERSE, DEFAULT
        return colour, attribute, self.marked


MONOCHROME = Theme(
    {
        style: (DEFAULT, BOLD if style in {Style.STRONG, Style.WARN, Style.BAD} else NORMAL)
        for style in Style
    },
    marked=None,
)

_FEW_COLOURS = Theme(
    {
        Style.PLAIN: (DEFAULT, NORMAL),
        Style.FAINT: (DEFAULT, NORMAL),
        Style.STRONG: (DEFAULT, BOLD),
        Style.ACCENT: (6, NORMAL),
        Style.GOOD: (2, NORMAL),
        Style.WARN: (3, BOLD),
        Style.BAD: (1, BOLD),
    },
    marked=None,
)

_MANY_COLOURS = {
    "dark": Theme(
        {
            Style.PLAIN: (252, NORMAL),
            Style.FAINT: (244, NORMAL),
            Style.STRONG: (255, BOLD),
            Style.ACCENT: (74, NORMAL),
            Style.GOOD: (78, NORMAL),
            Style.WARN: (221, NORMAL),
            Style.BAD: (203, NORMAL),
        },
        marked=238,
    ),
    "light": Theme(
        {
            Style.PLAIN: (236, NORMAL),
            Style.FAINT: (243, NORMAL),
            Style.STRONG: (232, BOLD),
            Style.ACCENT: (25, NORMAL),
            Style.GOOD: (28, NORMAL),
            Style.WARN: (130, BOLD),
            Style.BAD: (160, BOLD),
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


def to_ascii(character: str) -> str:
    """Return an ASCII replacement with the same width as the character."""
    if character.isascii():
        return character
    return _ASCII.get(character, "?" * width_of(character))
