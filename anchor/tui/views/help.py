"""The help screen."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.tui.canvas import Style
from anchor.tui.commands import COMMANDS
from anchor.tui.text import clip
from anchor.tui.widgets import SCROLL_STEPS, halves

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.tui.canvas import Canvas
    from anchor.tui.views.context import Hint

KEYS = (
    ("Everywhere", ""),
    ("F1 … F8", "the screens, also by :NAME"),
    ("1 … 9", "select that node"),
    ("Tab, Shift-Tab", "next node, previous node"),
    (":", "type a command"),
    ("r", "poll all nodes now"),
    ("p", "pause or resume updates"),
    ("?, F5", "this page"),
    ("Esc", "back"),
    ("q", "quit"),
    ("In lists", ""),
    ("j k, ↓ ↑", "down, up"),
    ("g G", "to the beginning, to the end"),
    ("Enter", "open"),
    ("/", "find by name, filter events"),
    ("Keys", ""),
    ("b a", "earlier value, later one"),
    ("v", "value as JSON, text, hex"),
    ("e E", "edit it, edit it in $EDITOR"),
    ("d", "delete it"),
    ("Diagnose", ""),
    ("← →", "doctor, du, top, slow, bench"),
)
"""Keys and their actions. A line without an action is a heading."""

LEFT_CELLS = 25
TWO_COLUMN_WIDTH = 96
"""From this width on, keys and commands are shown side by side."""


class HelpView:
    """Lists all key bindings and commands."""

    def __init__(self) -> None:
        self._top = 0

    def draw(self, canvas: Canvas) -> None:
        """Draw two columns, or one column on a narrow terminal."""
        commands = [("Commands", "")]
        commands += [(f":{command.synopsis}", command.summary) for command in COMMANDS.values()]
        if canvas.width >= TWO_COLUMN_WIDTH:
            left, right = halves(canvas)
            self._top = max(0, min(self._top, max(len(KEYS), len(commands)) - canvas.height))
            _draw(left, KEYS[self._top :])
            _draw(right, commands[max(0, min(self._top, len(commands) - canvas.height)) :])
            return
        lines = [*KEYS, *commands]
        self._top = max(0, min(self._top, len(lines) - canvas.height))
        _draw(canvas, lines[self._top :])

    def press(self, key: str) -> bool:
        self._top = max(0, self._top + SCROLL_STEPS.get(key, 0))
        return key in SCROLL_STEPS

    def click(self, x: int, y: int) -> None:
        """Ignore clicks."""

    def hints(self) -> list[Hint]:
        return [("j k", "scroll"), ("Esc", "back")]


def _draw(canvas: Canvas, lines: Sequence[tuple[str, str]]) -> None:
    left = min(LEFT_CELLS, max(len(key) for key, _ in lines) + 2, canvas.width // 2)
    for y, (key, action) in enumerate(lines[: canvas.height]):
        if not action:
            canvas.put(0, y, key.upper(), Style.FAINT)
            continue
        canvas.put(1, y, clip(key, left - 1), Style.STRONG)
        canvas.put(left + 1, y, clip(action, canvas.width - left - 1))
