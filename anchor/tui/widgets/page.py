"""Draws the lines of :mod:`anchor.reports`, wrapping those that are too long."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.reports.lines import Style as LineStyle
from anchor.tui.widgets.canvas import Canvas, Style, cells_of, escape, width_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.reports.lines import Line
    from anchor.tui.widgets.canvas import Cell

_MIN_WRAP_CELLS = 20
_INDENT = 2
_STYLES = {
    LineStyle.HEADING: Style.STRONG,
    LineStyle.FAINT: Style.FAINT,
    LineStyle.REMOVED: Style.BAD,
    LineStyle.ADDED: Style.GOOD,
    LineStyle.REVISION: Style.WARN,
    LineStyle.POSITION: Style.ACCENT,
}


def rows_of(line: Line, width: int, *, is_marked: bool = False) -> list[list[Cell]]:
    """Return the rows of a line.

    A part that does not fit wraps below its own start, or moves to a new row if that is too narrow.
    """
    placed: list[tuple[int, int, str, Style]] = []
    x = y = 0
    for part, style in line:
        text = escape(part)
        pieces = [text]
        if x + width_of(text) > width:
            if x and width - x < _MIN_WRAP_CELLS:
                x, y = _INDENT, y + 1
            pieces = list(_wrap(text, max(2, width - x)))
        for row, piece in enumerate(pieces, y):
            placed.append((x, row, piece, _STYLES.get(style, Style.PLAIN)))
        x, y = x + width_of(pieces[-1]), y + len(pieces) - 1
    canvas = Canvas(width, y + 1)
    for each in placed:
        canvas.put(*each)
    if is_marked:
        for row in range(canvas.height):
            canvas.mark(0, row, width)
    return canvas.rows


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
