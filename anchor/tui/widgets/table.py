"""Tables: columns as wide as what is in them, the least important left out where space is short."""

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
    """One column. Of those that do not fit, the one of the least ``worth`` goes first."""

    heading: str
    cells: Sequence[Text]
    worth: int
    to_the_right: bool = True
    narrowest: int = 0
    """For what changes all the time: the columns beside it should stay where they are."""
    widest: int = 32
    gap: int = 2
    """How many blank cells follow."""

    @property
    def width(self) -> int:
        """How many cells it takes."""
        widest = max((width_of(text) for text, _ in self.cells), default=0)
        return min(self.widest, max(widest, width_of(self.heading), self.narrowest))


def fitting(columns: Sequence[Column], width: int) -> list[Column]:
    """Choose the columns that fit, in their order."""
    kept = list(columns)
    while len(kept) > 1 and sum(each.width + each.gap for each in kept) - kept[-1].gap > width:
        kept.remove(min(kept, key=lambda column: column.worth))
    return kept


def draw_table(picture: Picture, columns: Sequence[Column]) -> int:
    """Draw headings in the first row, and what is below them; returns how wide it is."""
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
