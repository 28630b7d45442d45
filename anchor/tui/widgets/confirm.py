"""The confirmation dialog for irreversible actions."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.tui.widgets.canvas import Ink
from anchor.tui.widgets.line_input import Line
from anchor.tui.widgets.text import clip

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.tui.widgets.canvas import Picture
    from anchor.tui.widgets.table import Text


class Question:
    """Shows the consequences of an action, and runs it only if the user types ``word``."""

    def __init__(
        self, title: str, consequences: Sequence[Text], word: str, then: Callable[[], None]
    ) -> None:
        self._title = title
        self._consequences = consequences
        self._word = word
        self._then = then
        self._line = Line()

    def press(self, key: str) -> bool:
        """Handle a key press; return True if the dialog should close."""
        if key == "esc":
            return True
        if key == "enter":
            if self._line.text != self._word:
                return False
            self._then()
            return True
        self._line.press(key)
        return False

    def draw(self, picture: Picture) -> None:
        """Draw the dialog over the last rows of the canvas."""
        rows = len(self._consequences) + 4
        top = max(0, picture.height - rows)
        box = picture.part(0, top, picture.width, rows)
        box.clear()
        box.put(0, 0, "─" * box.width, Ink.WARN)
        box.put(1, 1, clip(self._title, box.width - 2), Ink.STRONG)
        for y, (text, ink) in enumerate(self._consequences, 2):
            box.put(1, y, clip(text, box.width - 2), ink)
        x = box.put(1, rows - 2, "Type ", Ink.FAINT)
        x = box.put(x, rows - 2, self._word, Ink.STRONG)
        box.put(x, rows - 2, " to confirm, Esc to cancel", Ink.FAINT)
        self._line.draw(box.part(1, rows - 1, box.width - 2, 1), 0, "> ")
