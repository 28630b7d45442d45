"""A single-line text input."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.tui.widgets.canvas import Style, width_of

if TYPE_CHECKING:
    from anchor.tui.widgets.canvas import Canvas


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
        skipped = 0
        while (
            skipped < self.cursor and width_of(text[skipped : self.cursor]) > canvas.width - x - 2
        ):
            skipped += 1
        cursor_x = canvas.put(x, y, text[skipped : self.cursor])
        end = canvas.put(cursor_x, y, text[self.cursor : self.cursor + 1] or " ")
        canvas.put(end, y, text[self.cursor + 1 :])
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


# --------------------------------------------------------------------- editor
# A multi-line text editor.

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
