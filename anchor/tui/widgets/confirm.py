"""The confirmation dialog for irreversible actions."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.tui.widgets.canvas import Style, clip
from anchor.tui.widgets.line_input import LineInput

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.tui.widgets.canvas import Canvas
    from anchor.tui.widgets.table import Text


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
        rows = len(self._consequences) + 4
        top = max(0, canvas.height - rows)
        box = canvas.part(0, top, canvas.width, rows)
        box.clear()
        box.put(0, 0, "─" * box.width, Style.WARN)
        box.put(1, 1, clip(self._title, box.width - 2), Style.STRONG)
        for y, (text, style) in enumerate(self._consequences, 2):
            box.put(1, y, clip(text, box.width - 2), style)
        x = box.put(1, rows - 2, "Type ", Style.FAINT)
        x = box.put(x, rows - 2, self._word, Style.STRONG)
        box.put(x, rows - 2, " to confirm, Esc to cancel", Style.FAINT)
        self._line.draw(box.part(1, rows - 1, box.width - 2, 1), 0, "> ")
