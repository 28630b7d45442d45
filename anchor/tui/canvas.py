"""A grid of cells that all screens draw on, independent of any terminal.

Each cell has a character, a style and a highlight flag (for the cursor row or the open tab). A
style expresses meaning; :mod:`anchor.tui.themes` maps it to a colour.
"""

from __future__ import annotations

import enum
from typing import TYPE_CHECKING

from anchor.tui.text import cells_of, escape, width_of

if TYPE_CHECKING:
    from collections.abc import Iterable


class Style(enum.Enum):
    """The semantic style of a character cell, which determines its colour and emphasis."""

    PLAIN = "text"
    FAINT = "secondary text: headings, units, old values"
    STRONG = "emphasized text"
    ACCENT = "charts"
    GOOD = "healthy"
    WARN = "warning"
    BAD = "error"


type Cell = tuple[str, Style, bool]
"""A character, its style and whether it is highlighted. An empty one follows a wide character."""

BLANK: Cell = (" ", Style.PLAIN, False)


class Canvas:
    """A rectangle of cells. Drawing outside it is clipped and never fails."""

    def __init__(self, width: int, height: int) -> None:
        self.width = max(0, width)
        self.height = max(0, height)
        self.rows: list[list[Cell]] = [[BLANK] * self.width for _ in range(self.height)]
        self._left = 0
        self._top = 0

    def part(self, x: int, y: int, width: int, height: int) -> Canvas:
        """Return a sub-canvas that shares its cells with this one."""
        part = Canvas(0, 0)
        part.rows = self.rows
        part.width = max(0, min(width, self.width - x))
        part.height = max(0, min(height, self.height - y))
        part._left, part._top = self._left + x, self._top + y
        return part

    def put(self, x: int, y: int, text: str, style: Style = Style.PLAIN) -> int:
        """Write text starting at a cell, and return the column after it."""
        end = x
        if not 0 <= y < self.height:
            return x + width_of(escape(text))
        row = self.rows[self._top + y]
        for character, width in cells_of(escape(text)):
            if end >= 0 and end + width <= self.width:
                column = self._left + end
                marked = row[column][2]
                row[column] = (character, style, marked)
                if width == 2:
                    row[column + 1] = ("", style, marked)
            end += width
        return end

    def put_right(self, x: int, y: int, text: str, style: Style = Style.PLAIN) -> int:
        """Write text that ends just before column ``x``, and return its first column."""
        begin = x - width_of(escape(text))
        self.put(begin, y, text, style)
        return begin

    def mark(self, x: int, y: int, width: int) -> None:
        """Highlight cells. The highlight stays when they are overwritten."""
        if 0 <= y < self.height:
            row = self.rows[self._top + y]
            for column in range(max(0, x), min(x + width, self.width)):
                character, style, _ = row[self._left + column]
                row[self._left + column] = (character, style, True)

    def paste(self, rows: Iterable[list[Cell]]) -> None:
        """Replace the rows, from the top, with rows of the same width."""
        for y, cells in zip(range(self.height), rows, strict=False):
            self.rows[self._top + y][self._left : self._left + self.width] = cells

    def fade(self) -> None:
        """Dim all cells to show that their content is stale."""
        columns = slice(self._left, self._left + self.width)
        for row in self.rows[self._top : self._top + self.height]:
            row[columns] = [(character, Style.FAINT, mark) for character, _, mark in row[columns]]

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
