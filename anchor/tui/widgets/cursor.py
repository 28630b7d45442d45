"""The position in a scrolling list."""

from __future__ import annotations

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
