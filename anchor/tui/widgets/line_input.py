"""A single-line text input."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.tui.widgets.canvas import Style
from anchor.tui.widgets.text import width_of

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
