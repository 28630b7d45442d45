"""A place in a list that may be longer than the screen."""

from __future__ import annotations

PAGE_ROWS = 10


class Cursor:
    """The row that is looked at, and the first one that is shown."""

    def __init__(self) -> None:
        self.at = 0
        self.top = 0

    def press(self, key: str, count: int) -> bool:
        """Move through a list of so many rows; returns whether the key does that."""
        steps = {
            "j": 1, "down": 1, "k": -1, "up": -1, "pagedown": PAGE_ROWS, "pageup": -PAGE_ROWS,
            "ctrl-f": PAGE_ROWS, "ctrl-b": -PAGE_ROWS, "g": -count, "home": -count, "G": count,
            "end": count,
        }  # fmt: skip
        if key not in steps:
            return False
        self.at = max(0, min(count - 1, self.at + steps[key]))
        return True

    def window(self, count: int, rows: int) -> range:
        """Say which rows to show, so that the cursor is among them."""
        self.at = max(0, min(count - 1, self.at))
        self.top = max(self.at - rows + 1, min(self.top, self.at))
        self.top = max(0, min(self.top, count - rows))
        return range(self.top, min(count, self.top + rows))
