"""A multi-line text editor."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.tui.widgets.line_input import Line
from anchor.tui.widgets.text import width_of

if TYPE_CHECKING:
    from anchor.tui.widgets.canvas import Picture

TAB = "    "


class Editor:
    """Holds the lines of a text. A ``LineInput`` edits the one with the cursor."""

    def __init__(self, text: str) -> None:
        self._lines = text.split("\n")
        self._at = 0
        self._top = 0
        self._line = Line(self._lines[0])
        self._line.cursor = 0

    @property
    def text(self) -> str:
        self._lines[self._at] = self._line.text
        return "\n".join(self._lines)

    def press(self, key: str) -> None:
        line = self._line
        match key:
            case "enter":
                before, after = line.text[: line.cursor], line.text[line.cursor :]
                self._lines[self._at : self._at + 1] = [before, after]
                self._open(self._at + 1, 0)
            case "backspace" if line.cursor == 0:
                if self._at > 0:
                    above = self._lines[self._at - 1]
                    self._lines[self._at - 1 : self._at + 1] = [above + line.text]
                    self._open(self._at - 1, len(above))
            case "up" | "down" | "pageup" | "pagedown":
                self._lines[self._at] = line.text
                step = {"up": -1, "down": 1, "pageup": -10, "pagedown": 10}[key]
                at = max(0, min(len(self._lines) - 1, self._at + step))
                self._open(at, min(line.cursor, len(self._lines[at])))
            case "tab":
                for character in TAB:
                    line.press(character)
            case _:
                line.press(key)

    def _open(self, at: int, cursor: int) -> None:
        self._at = at
        self._line = Line(self._lines[at])
        self._line.cursor = cursor

    def draw(self, picture: Picture) -> None:
        """Draw the lines around the cursor."""
        self._lines[self._at] = self._line.text
        self._top = max(self._at - picture.height + 1, min(self._top, self._at))
        for y, text in enumerate(self._lines[self._top : self._top + picture.height]):
            if self._top + y == self._at:
                self._line.draw(picture, y)
            else:
                picture.put(
                    0, y, text if width_of(text) <= picture.width else text[: picture.width]
                )
