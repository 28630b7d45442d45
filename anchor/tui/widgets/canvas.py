"""A grid of cells that all screens draw on, independent of any terminal.

Each cell has a character, a style and a highlight flag (for the cursor row or the open tab). A
style expresses meaning; :mod:`anchor.tui.widgets.themes` maps it to a colour.
"""

from __future__ import annotations

import enum
from typing import TypeAlias

from anchor.tui.widgets.text import cells_of, shown


class Ink(enum.Enum):
    """The meaning of a cell."""

    PLAIN = "text"
    FAINT = "secondary text: headings, units, old values"
    STRONG = "emphasized text"
    ACCENT = "charts"
    GOOD = "healthy"
    WARN = "warning"
    BAD = "error"


Cell: TypeAlias = tuple[str, Ink, bool]
"""A character, its style and whether it is highlighted. An empty one follows a wide character."""

BLANK: Cell = (" ", Ink.PLAIN, False)


class Picture:
    """A rectangle of cells. Drawing outside it is clipped and never fails."""

    def __init__(self, width: int, height: int) -> None:
        self.width = max(0, width)
        self.height = max(0, height)
        self.rows: list[list[Cell]] = [[BLANK] * self.width for _ in range(self.height)]
        self._left = 0
        self._top = 0

    def part(self, x: int, y: int, width: int, height: int) -> Picture:
        """Return a sub-canvas that shares its cells with this one."""
        part = Picture(0, 0)
        part.rows = self.rows
        part.width = max(0, min(width, self.width - x))
        part.height = max(0, min(height, self.height - y))
        part._left, part._top = self._left + x, self._top + y
        return part

    def put(self, x: int, y: int, text: str, ink: Ink = Ink.PLAIN) -> int:
        """Write text starting at a cell, and return the column after it."""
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
        """Write text that ends just before column ``x``, and return its first column."""
        begin = x - sum(width for _, width in cells_of(shown(text)))
        self.put(begin, y, text, ink)
        return begin

    def mark(self, x: int, y: int, width: int) -> None:
        """Highlight cells. The highlight stays when they are overwritten."""
        if 0 <= y < self.height:
            row = self.rows[self._top + y]
            for at in range(max(0, x), min(x + width, self.width)):
                character, ink, _ = row[self._left + at]
                row[self._left + at] = (character, ink, True)

    def fade(self, x: int, y: int, width: int) -> None:
        """Dim cells to show that their content is stale."""
        if 0 <= y < self.height:
            row = self.rows[self._top + y]
            for at in range(max(0, x), min(x + width, self.width)):
                character, _, marked = row[self._left + at]
                row[self._left + at] = (character, Ink.FAINT, marked)

    def clear(self) -> None:
        """Reset all cells to blank."""
        for row in self.rows[self._top : self._top + self.height]:
            row[self._left : self._left + self.width] = [BLANK] * self.width

    def lines(self) -> list[str]:
        """Return the rows as plain text without trailing spaces."""
        rows = self.rows[self._top : self._top + self.height]
        return [
            "".join(cell[0] for cell in row[self._left : self._left + self.width]).rstrip()
            for row in rows
        ]
