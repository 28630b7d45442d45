"""A picture made of cells: what all screens draw on, without a terminal in sight.

Each cell has a character, an ink, and whether it is marked (the row under the cursor, the open
tab). An ink says what something means; which colour that is, if any, is for
:mod:`anchor.tui.widgets.themes` to say.
"""

from __future__ import annotations

import enum
from typing import TypeAlias

from anchor.tui.widgets.text import cells_of, shown


class Ink(enum.Enum):
    """What a cell means."""

    PLAIN = "text"
    FAINT = "what is there if one looks for it: headings, units, old values"
    STRONG = "what matters most"
    ACCENT = "a quantity that is drawn"
    GOOD = "all is well"
    WARN = "look at this soon"
    BAD = "look at this now"


Cell: TypeAlias = tuple[str, Ink, bool]
"""A character, its ink, whether it is marked. After a wide character comes an empty one."""

BLANK: Cell = (" ", Ink.PLAIN, False)


class Picture:
    """A rectangle of cells. What does not fit is cut off, so that drawing never fails."""

    def __init__(self, width: int, height: int) -> None:
        self.width = max(0, width)
        self.height = max(0, height)
        self.rows: list[list[Cell]] = [[BLANK] * self.width for _ in range(self.height)]
        self._left = 0
        self._top = 0

    def part(self, x: int, y: int, width: int, height: int) -> Picture:
        """Give a rectangle of this one: what is drawn on it appears here."""
        part = Picture(0, 0)
        part.rows = self.rows
        part.width = max(0, min(width, self.width - x))
        part.height = max(0, min(height, self.height - y))
        part._left, part._top = self._left + x, self._top + y
        return part

    def put(self, x: int, y: int, text: str, ink: Ink = Ink.PLAIN) -> int:
        """Write text from a cell on, and return where the next one would go."""
        end = x
        if not 0 <= y < self.height:
            return x + sum(width for _, width in cells_of(shown(text)))
        row = self.rows[self._top + y]
        for character, width in cells_of(shown(text)):
            if end >= 0 and end + width <= self.width:
                at = self._left + end
                marked = row[at][2]
                row[at] = (character, ink, marked)
                if width == 2:
                    row[at + 1] = ("", ink, marked)
            end += width
        return end

    def put_right(self, x: int, y: int, text: str, ink: Ink = Ink.PLAIN) -> int:
        """Write text that ends before a cell, and return where it begins."""
        begin = x - sum(width for _, width in cells_of(shown(text)))
        self.put(begin, y, text, ink)
        return begin

    def mark(self, x: int, y: int, width: int) -> None:
        """Mark cells, whatever is written on them before or after."""
        if 0 <= y < self.height:
            row = self.rows[self._top + y]
            for at in range(max(0, x), min(x + width, self.width)):
                character, ink, _ = row[self._left + at]
                row[self._left + at] = (character, ink, True)

    def fade(self, x: int, y: int, width: int) -> None:
        """Make cells faint: what they say is old."""
        if 0 <= y < self.height:
            row = self.rows[self._top + y]
            for at in range(max(0, x), min(x + width, self.width)):
                character, _, marked = row[self._left + at]
                row[self._left + at] = (character, Ink.FAINT, marked)

    def clear(self) -> None:
        """Make all of it blank again."""
        for row in self.rows[self._top : self._top + self.height]:
            row[self._left : self._left + self.width] = [BLANK] * self.width

    def lines(self) -> list[str]:
        """Give the characters alone, each row without the blanks at its end."""
        rows = self.rows[self._top : self._top + self.height]
        return [
            "".join(cell[0] for cell in row[self._left : self._left + self.width]).rstrip()
            for row in rows
        ]
