"""Tables whose columns fit their content. The least important are dropped if space is short."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.frozen import frozen
from anchor.tui.widgets.canvas import Ink
from anchor.tui.widgets.text import clip, width_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.tui.widgets.canvas import Picture

Text = tuple[str, Ink]


@frozen
class Column:
    """One column. If the table is too wide, the column with the lowest ``priority`` goes first."""

    heading: str
    cells: Sequence[Text]
    worth: int
    to_the_right: bool = True
    narrowest: int = 0
    """Keeps the neighbouring columns in place when this one's content changes often."""
    widest: int = 32
    gap: int = 2
    """The blank cells after the column."""

    @property
    def width(self) -> int:
        """The column's width in cells."""
        widest = max((width_of(text) for text, _ in self.cells), default=0)
        return min(self.widest, max(widest, width_of(self.heading), self.narrowest))


def fitting(columns: Sequence[Column], width: int) -> list[Column]:
    """Return the columns that fit into the width, in their original order."""
    kept = list(columns)
    while len(kept) > 1 and sum(each.width + each.gap for each in kept) - kept[-1].gap > width:
        kept.remove(min(kept, key=lambda column: column.worth))
    return kept


def draw_table(picture: Picture, columns: Sequence[Column]) -> int:
    """Draw the headings and rows, and return the table's width."""
    x = end = 0
    for column in fitting(columns, picture.width):
        _put(picture, x, 0, (column.heading, Ink.FAINT), column)
        for y, cell in enumerate(column.cells, 1):
            _put(picture, x, y, cell, column)
        end = x + column.width
        x = end + column.gap
    return end


def _put(picture: Picture, x: int, y: int, cell: Text, column: Column) -> None:
    text, ink = clip(cell[0], column.width), cell[1]
    if column.to_the_right:
        picture.put_right(x + column.width, y, text, ink)
    else:
        picture.put(x, y, text, ink)
