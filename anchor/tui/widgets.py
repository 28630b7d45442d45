"""Drawing and input components that know nothing about clusters.

- Tables, whose columns fit their content. The least important are dropped if space is short.
- Text graphics: sparklines, multi-row charts, progress bars and large numerals.
- The cursor of a scrolling list, and a single-line input.
- The confirmation dialog for irreversible actions.
- A layout in two columns.
"""

from __future__ import annotations

import textwrap
from dataclasses import dataclass
from typing import TYPE_CHECKING

from anchor.tui.canvas import Style
from anchor.tui.paste import Paste
from anchor.tui.text import clip, escape, width_of

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from anchor.tui.canvas import Canvas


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


_EIGHTHS = " ▁▂▃▄▅▆▇█"

HEADROOM = 8 / 6
"""Multiply a chart's maximum by this to keep it from touching the row above."""

NUMERALS: Mapping[str, tuple[str, str, str]] = {
    "0": ("█▀█", "█ █", "█▄█"),
    "1": ("▀█ ", " █ ", "▄█▄"),
    "2": ("▀▀█", "█▀▀", "█▄▄"),
    "3": ("▀▀█", " ▀█", "▄▄█"),
    "4": ("█ █", "▀▀█", "  █"),
    "!": (" █ ", " █ ", " ▄ "),
    "?": ("▀▀█", " █▀", " ▄ "),
    "+": ("   ", "▄█▄", " ▀ "),
}
"""Glyphs three cells wide and three rows high."""


def chart(values: Sequence[float | None], rows: int, highest: float | None = None) -> list[str]:
    """Return a column chart as rows of text, top row first.

    None leaves a gap. Any positive value is visible, however small.
    """
    known = [value for value in values if value is not None]
    top = highest if highest is not None else max(known, default=0.0)
    heights = [_height(value, top, 8 * rows) for value in values]
    return [
        "".join(_EIGHTHS[min(8, max(0, height - 8 * row))] for height in heights)
        for row in reversed(range(rows))
    ]


def sparkline(values: Sequence[float | None], highest: float | None = None) -> str:
    """Return a chart of one row."""
    return chart(values, 1, highest)[0]


def _height(value: float | None, top: float, steps: int) -> int:
    if value is None or value <= 0 or top <= 0:
        return 0
    return max(1, min(steps, round(steps * value / top)))


def bar(share: float, width: int) -> tuple[str, str]:
    """Return the filled and the empty part of a bar for a share from 0 to 1."""
    filled = round(min(1.0, max(0.0, share)) * width)
    if filled == width and share < 1:
        filled -= 1  # only 100% may look full
    return "━" * filled, "─" * (width - filled)


PAGE_ROWS = 10
_ALL_ROWS = 1 << 30
SCROLL_STEPS = {
    "j": 1, "down": 1, "k": -1, "up": -1, "pagedown": PAGE_ROWS, "pageup": -PAGE_ROWS,
    "g": -_ALL_ROWS, "home": -_ALL_ROWS, "G": _ALL_ROWS, "end": _ALL_ROWS,
}  # fmt: skip


class Cursor:
    """The selected row and the first visible row."""

    def __init__(self) -> None:
        self.row = 0
        self.top = 0

    def press(self, key: str, count: int) -> bool:
        """Move within a list of ``count`` rows; return False if this is not a movement key."""
        steps = {**SCROLL_STEPS, "ctrl-f": PAGE_ROWS, "ctrl-b": -PAGE_ROWS}
        if key not in steps:
            return False
        self.row = max(0, min(count - 1, self.row + steps[key]))
        return True

    def window(self, count: int, rows: int) -> range:
        """Scroll so that the cursor is visible, and return the visible rows."""
        self.row = max(0, min(count - 1, self.row))
        self.top = max(self.row - rows + 1, min(self.top, self.row))
        self.top = max(0, min(self.top, count - rows))
        return range(self.top, min(count, self.top + rows))


class LineInput:
    """Text with a cursor and shell-style editing keys."""

    def __init__(self, text: str = "") -> None:
        self.text = text
        self.cursor = len(text)

    def press(self, key: str) -> bool:
        """Handle a key press; return False if it is not an editing key."""
        positions = {
            "left": self.cursor - 1, "right": self.cursor + 1, "home": 0, "end": len(self.text),
            "ctrl-a": 0, "ctrl-e": len(self.text),
        }  # fmt: skip
        if key in positions:
            self.cursor = max(0, min(len(self.text), positions[key]))
            return True
        before, after = self.text[: self.cursor], self.text[self.cursor :]
        match key:
            case "backspace":
                self._set(before[:-1], after)
            case "delete" | "ctrl-d":
                self._set(before, after[1:])
            case "ctrl-u":
                self._set("", after)
            case "ctrl-k":
                self._set(before, "")
            case "ctrl-w":
                self._set(before[: before.rstrip().rfind(" ") + 1], after)
            case Paste():
                self._set(before + key.text, after)
            case _ if len(key) == 1:
                self._set(before + key, after)
            case _:
                return False
        return True

    def _set(self, before: str, after: str) -> None:
        self.text = before + after
        self.cursor = len(before)

    def replace(self, text: str) -> None:
        """Replace the text and move the cursor to its end."""
        self._set(text, "")

    def draw(self, canvas: Canvas, y: int = 0, label: str = "") -> None:
        """Draw the text in one row, scrolled so that the cursor is visible."""
        x = canvas.put(0, y, label, Style.STRONG)
        text = self.text
        cells = canvas.width - x - 2
        skipped = max(0, self.cursor - canvas.width)
        while skipped < self.cursor and width_of(escape(text[skipped : self.cursor])) > cells:
            skipped += 1
        cursor_x = canvas.put(x, y, text[skipped : self.cursor])
        end = canvas.put(cursor_x, y, text[self.cursor : self.cursor + 1] or " ")
        canvas.put(end, y, text[self.cursor + 1 : self.cursor + canvas.width])
        canvas.mark(cursor_x, y, end - cursor_x)


class FilterInput(LineInput):
    """The filter of a list: ``/`` starts typing, Enter keeps the text and Esc clears it."""

    is_typing = False

    def press(self, key: str) -> bool:
        """Handle a key press; return False if it is meant for the list."""
        if key == "esc" and (self.is_typing or self.text):
            self.replace("")
            self.is_typing = False
        elif self.is_typing:
            super().press(key)
            self.is_typing = key != "enter"
        else:
            self.is_typing = key == "/"
            return self.is_typing
        return True


def wrap(text: str, width: int) -> list[str]:
    """Escape text, and break it into rows of at most ``width`` cells."""
    text = escape(text)
    has_wide_characters = any(width_of(each) > 1 for each in text)
    return textwrap.wrap(text, max(1, width // 2 if has_wide_characters else width))


class ConfirmDialog:
    """Shows the consequences of an action, and runs it only if the user types ``word``."""

    def __init__(
        self, title: str, consequences: Sequence[Text], word: str, on_confirm: Callable[[], None]
    ) -> None:
        self._title = title
        self._consequences = consequences
        self._word = word
        self._on_confirm = on_confirm
        self._line = LineInput()

    def press(self, key: str) -> bool:
        """Handle a key press; return True if the dialog should close."""
        if key == "esc":
            return True
        if key == "enter":
            if self._line.text != self._word:
                return False
            self._on_confirm()
            return True
        self._line.press(key)
        return False

    def draw(self, canvas: Canvas) -> None:
        """Draw the dialog over the last rows of the canvas."""
        texts = (self._title, Style.STRONG), *self._consequences
        lines = [(row, style) for text, style in texts for row in wrap(text, canvas.width - 2)]
        if len(lines) > (fitting := canvas.height - 3):
            lines[fitting - 1 :] = [("… enlarge the window to read on", Style.WARN)]
        rows = len(lines) + 3
        top = max(0, canvas.height - rows)
        box = canvas.part(0, top, canvas.width, rows)
        box.clear()
        box.put(0, 0, "─" * box.width, Style.WARN)
        for y, (text, style) in enumerate(lines, 1):
            box.put(1, y, text, style)
        x = box.put(1, rows - 2, "Type ", Style.FAINT)
        x = box.put(x, rows - 2, self._word, Style.STRONG)
        box.put(x, rows - 2, " to confirm, Esc to cancel", Style.FAINT)
        self._line.draw(box.part(1, rows - 1, box.width - 2, 1), 0, "> ")


TWO_COLUMN_WIDTH = 76
"""From this width on, panels have two columns."""

GUTTER = 4


def halves(canvas: Canvas) -> tuple[Canvas, Canvas]:
    """Split a canvas into two columns with a gutter between them."""
    half = (canvas.width - GUTTER) // 2
    return (
        canvas.part(0, 0, half, canvas.height),
        canvas.part(canvas.width - half, 0, half, canvas.height),
    )
