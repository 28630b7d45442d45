"""A multi-line text editor."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.tui.widgets.line_input import LineInput
from anchor.tui.widgets.text import width_of

if TYPE_CHECKING:
    from anchor.tui.widgets.canvas import Canvas

TAB = "    "


class Editor:
    """Holds the lines of a text. A ``LineInput`` edits the one with the cursor."""

    def __init__(self, text: str) -> None:
        self._lines = text.split("\n")
        self._row = 0
        self._top = 0
        self._line = LineInput(self._lines[0])
        self._line.cursor = 0

    @property
    def text(self) -> str:
        self._lines[self._row] = self._line.text
        return "\n".join(self._lines)

    def press(self, key: str) -> None:
        line = self._line
        match key:
            case "enter":
                before, after = line.text[: line.cursor], line.text[line.cursor :]
                self._lines[self._row : self._row + 1] = [before, after]
                self._open(self._row + 1, 0)
            case "backspace" if line.cursor == 0:
                if self._row > 0:
                    above = self._lines[self._row - 1]
                    self._lines[self._row - 1 : self._row + 1] = [above + line.text]
                    self._open(self._row - 1, len(above))
            case "up" | "down" | "pageup" | "pagedown":
                self._lines[self._row] = line.text
                step = {"up": -1, "down": 1, "pageup": -10, "pagedown": 10}[key]
                row = max(0, min(len(self._lines) - 1, self._row + step))
                self._open(row, min(line.cursor, len(self._lines[row])))
            case "tab":
                for character in TAB:
                    line.press(character)
            case _:
                line.press(key)

    def _open(self, row: int, cursor: int) -> None:
        self._row = row
        self._line = LineInput(self._lines[row])
        self._line.cursor = cursor

    def draw(self, canvas: Canvas) -> None:
        """Draw the lines around the cursor."""
        self._lines[self._row] = self._line.text
        self._top = max(self._row - canvas.height + 1, min(self._top, self._row))
        for y, text in enumerate(self._lines[self._top : self._top + canvas.height]):
            if self._top + y == self._row:
                self._line.draw(canvas, y)
            else:
                canvas.put(0, y, text if width_of(text) <= canvas.width else text[: canvas.width])
