"""Tables whose columns fit their content. The least important are dropped if space is short."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from anchor.tui.widgets.canvas import Style, clip, escape, width_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.tui.widgets.canvas import Canvas

Text = tuple[str, Style]


@dataclass(frozen=True, slots=True)
class Column:
    """One column. If the table is too wide, the column with the lowest ``priority`` goes first."""

    heading: str
    cells: Sequence[Text]
    priority: int
    align_right: bool = True
    min_width: int = 0
    """Keeps the neighbouring columns in place when this one's content changes often."""
    max_width: int = 32
    gap: int = 2
    """The blank cells after the column."""

    @property
    def width(self) -> int:
        """The column's width in cells."""
        content_width = max((width_of(escape(text)) for text, _ in self.cells), default=0)
        return min(self.max_width, max(content_width, width_of(self.heading), self.min_width))


def fit_columns(columns: Sequence[Column], width: int) -> list[Column]:
    """Return the columns that fit into the width, in their original order."""
    kept = list(columns)
    while (
        len(kept) > 1 and sum(column.width + column.gap for column in kept) - kept[-1].gap > width
    ):
        kept.remove(min(kept, key=lambda column: column.priority))
    return kept


def draw_table(canvas: Canvas, columns: Sequence[Column]) -> int:
    """Draw the headings and rows, and return the table's width."""
    x = end = 0
    for column in fit_columns(columns, canvas.width):
        _put(canvas, x, 0, (column.heading, Style.FAINT), column)
        for y, cell in enumerate(column.cells, 1):
            _put(canvas, x, y, cell, column)
        end = x + column.width
        x = end + column.gap
    return end


def _put(canvas: Canvas, x: int, y: int, cell: Text, column: Column) -> None:
    text, style = clip(cell[0], column.width), cell[1]
    if column.align_right:
        canvas.put_right(x + column.width, y, text, style)
    else:
        canvas.put(x, y, text, style)
