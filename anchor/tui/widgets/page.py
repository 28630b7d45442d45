"""A page of text and tables that grows downwards, and of which a view shows a window."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from anchor.tui.widgets.canvas import Canvas, Style
from anchor.tui.widgets.table import draw_table, fit_columns
from anchor.tui.widgets.text import cells_of, escape, width_of

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from anchor.tui.widgets.canvas import Cell
    from anchor.tui.widgets.table import Column

NAME_CELLS = 24
"""Other columns are dropped to leave this much for the last column of a table."""


class Page:
    """Rows of cells. ``links`` maps the rows that can be opened to what they stand for."""

    def __init__(self, width: int) -> None:
        self.width = width
        self.rows: list[list[Cell]] = []
        self.links: dict[int, bytes] = {}

    def add(self, height: int) -> Canvas:
        """Append blank rows, and return a canvas that draws on them."""
        canvas = Canvas(self.width, height)
        self.rows += canvas.rows
        return canvas

    def gap(self) -> None:
        """Append a blank row, unless the page is empty."""
        self.add(int(bool(self.rows)))

    def mark(self, row: int) -> None:
        """Highlight a row."""
        self.rows[row] = [(character, style, True) for character, style, _ in self.rows[row]]

    def text(self, text: str, style: Style = Style.PLAIN, indent: int = 0) -> Canvas:
        """Append text that wraps at the page's width, and return the canvas of its rows."""
        lines = list(_wrap(escape(text), max(2, self.width - indent)))
        canvas = self.add(len(lines))
        for y, line in enumerate(lines):
            canvas.put(indent, y, line, style)
        return canvas

    def table(self, columns: Sequence[Column]) -> int:
        """Append a table whose last column gets the remaining width; return its first data row."""
        *others, last = columns
        kept = fit_columns(others, self.width - min(NAME_CELLS, self.width // 2) - others[-1].gap)
        remaining = self.width - sum(column.width + column.gap for column in kept)
        first_row = len(self.rows) + 1
        last = replace(last, align_right=False, max_width=max(1, remaining))
        draw_table(self.add(1 + len(last.cells)), [*kept, last])
        return first_row


def _wrap(text: str, width: int) -> Iterator[str]:
    """Break text at spaces, and within a word that is longer than a line."""
    line = ""
    for word in text.split(" "):
        if line and width_of(line + word) > width:
            yield line[:-1]
            line = ""
        for character, cells in cells_of(word):
            if width_of(line) + cells > width:
                yield line
                line = ""
            line += character
        line += " "
    yield line[:-1]
