"""Maps styles to terminal colours, and other characters to ASCII for terminals that need it.

The background is the terminal's default. Themes use xterm colour numbers; a terminal with fewer
than 256 colours gets the nearest of the basic eight.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from anchor.tui.canvas import Style
from anchor.tui.text import width_of

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping


DEFAULT = -1  # the terminal's own colour
NORMAL, BOLD, REVERSE = 0, 1, 3  # attributes, as asciimatics numbers them

Colours = tuple[int, int, int]
"""Foreground, attribute, background."""


@dataclass(frozen=True, slots=True)
class Theme:
    """The foreground of each style, the bold styles, and the background of highlighted cells."""

    foregrounds: Mapping[Style, int]
    bold: Collection[Style]
    marked: int | None  # None means reverse video

    def colours_for(self, style: Style, *, marked: bool) -> Colours:
        """Return the colours for a cell."""
        colour, attribute = self.foregrounds[style], BOLD if style in self.bold else NORMAL
        if not marked:
            return colour, attribute, DEFAULT
        if self.marked is None:
            return DEFAULT, REVERSE, DEFAULT
        return colour, attribute, self.marked


# The foreground of each style with 8 colours, and in the dark and light themes with 256.
_FOREGROUNDS = {
    Style.PLAIN: (DEFAULT, 252, 236),
    Style.FAINT: (DEFAULT, 244, 243),
    Style.STRONG: (DEFAULT, 255, 232),
    Style.ACCENT: (6, 74, 25),
    Style.GOOD: (2, 78, 28),
    Style.WARN: (3, 221, 130),
    Style.BAD: (1, 203, 160),
}
THEMES = ("dark", "light", "mono")
_BOLD_STYLES = frozenset({Style.STRONG, Style.WARN, Style.BAD})


def theme_of(name: str, colours: int) -> Theme:
    """Return one of the ``THEMES`` for a terminal with this many colours."""
    if name == "mono" or colours < 8:
        return Theme(dict.fromkeys(Style, DEFAULT), _BOLD_STYLES, None)
    basic, dark, light = (
        dict(zip(_FOREGROUNDS, column, strict=True))
        for column in zip(*_FOREGROUNDS.values(), strict=True)
    )
    if colours < 256:
        return Theme(basic, _BOLD_STYLES, None)
    return Theme(dark, {Style.STRONG}, 238) if name == "dark" else Theme(light, _BOLD_STYLES, 253)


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
