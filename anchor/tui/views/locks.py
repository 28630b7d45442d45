"""The locks screen: each lock's holder, followed by its waiters in order."""

from __future__ import annotations

from time import monotonic
from typing import TYPE_CHECKING

from anchor.tui.widgets.canvas import Ink
from anchor.tui.widgets.cursor import Cursor
from anchor.tui.widgets.line_input import Line
from anchor.tui.widgets.table import Column, draw_table
from anchor.tui.widgets.text import UNKNOWN, clip, count, span

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.tui.model.client import DashboardClient
    from anchor.tui.model.locks import LockPage, Place
    from anchor.tui.views.context import Desk, Hint
    from anchor.tui.widgets.canvas import Picture

REREAD_SECONDS = 1.0
REREAD_SHARE = 1 / 20
"""The share of a node's time that polling may use, however many sessions it has."""

HEADING_ROWS = 2


class LocksView:
    """Polls the locks while it is visible, because session renewals produce no watch events."""

    def __init__(self, desk: Desk, show_key: Callable[[bytes], None]) -> None:
        self._desk = desk
        self._show_key = show_key
        self._places: Sequence[Place] = ()
        self._has_more = False
        self._trouble = "reading…"
        self._cursor = Cursor()
        self._filter = Line()
        self._is_typing = False
        self._is_reading = False
        self._read_at = 0.0
        self._again_at = 0.0

    def refresh(self) -> None:
        """Reload before the next frame."""
        self._again_at = 0.0

    def _keep_up(self, now: float) -> None:
        if self._is_reading or now < self._again_at:
            return
        self._is_reading = True
        prefix = self._filter.text.encode(errors="surrogateescape")

        def read(client: DashboardClient) -> tuple[LockPage | None, float]:
            began = monotonic()
            return client.locks(prefix), monotonic() - began

        def take(found: tuple[LockPage | None, float] | Exception) -> None:
            self._is_reading = False
            self._again_at = now + REREAD_SECONDS
            if isinstance(found, Exception):
                self._trouble = str(found)
                return
            page, seconds = found
            self._again_at = now + max(REREAD_SECONDS, seconds / REREAD_SHARE)
            if prefix != self._filter.text.encode(errors="surrogateescape"):
                self._again_at = 0.0
            elif page is None:
                self._trouble = "This cluster's version cannot list locks"
            else:
                self._take(page)

        self._desk.errands.run("locks", read, take)

    def _take(self, page: LockPage) -> None:
        """Show a new page, keeping the cursor on the same entry."""
        current = self._current
        self._places, self._has_more = page
        self._trouble = "" if self._places else "No locks are held"
        self._read_at = self._desk.report.now
        keys = [place.key for place in self._places]
        if current is not None and current.key in keys:
            self._cursor.at = keys.index(current.key)

    @property
    def _current(self) -> Place | None:
        at = self._cursor.at
        return self._places[at] if 0 <= at < len(self._places) else None

    # ----------------------------------------------------------------- input

    def press(self, key: str) -> bool:
        if self._is_typing:
            self._type(key)
        elif key == "/":
            self._is_typing = True
        elif key == "esc" and self._filter.text:
            self._type(key)
        elif key in {"enter", "right", "l"}:
            self._open()
        else:
            return self._cursor.press(key, len(self._places))
        return True

    def _type(self, key: str) -> None:
        if key in {"esc", "enter"}:
            self._is_typing = False
        if key == "esc":
            self._filter.replace("")
        self._filter.press(key)
        self.refresh()

    def _open(self) -> None:
        """Show the entry's key. Deleting that key removes the entry from the lock's queue."""
        if self._current is not None:
            self._show_key(self._current.key)

    def click(self, _x: int, y: int) -> None:
        """Move the cursor to the clicked entry, or open it if the cursor is already there."""
        at = self._cursor.top + y - HEADING_ROWS - 1
        if y <= HEADING_ROWS or at >= len(self._places):
            return
        if at == self._cursor.at:
            self._open()
        self._cursor.at = at

    def hints(self) -> list[Hint]:
        if self._is_typing:
            return [("↵", "keep"), ("Esc", "all locks")]
        return [("↵", "its key"), ("/", "find"), ("j k", "move")]

    # ----------------------------------------------------------------- drawing

    def draw(self, picture: Picture) -> None:
        """Draw one row for each holder and waiter."""
        if not self._desk.report.has_paused:
            self._keep_up(self._desk.report.now)
        x = picture.put(0, 0, "LOCKS", Ink.FAINT) + 2
        if self._is_typing:
            self._filter.draw(picture.part(x, 0, picture.width - x, 1))
        else:
            picture.put(x, 0, clip(self._filter.text, picture.width - x), Ink.STRONG)
        rows = picture.part(0, HEADING_ROWS, picture.width, picture.height - HEADING_ROWS)
        if not self._places:
            rows.put(0, 0, clip(self._trouble, rows.width), Ink.FAINT)
            return
        shown = self._cursor.window(len(self._places), rows.height - 1 - self._has_more)
        draw_table(rows, self._columns(self._places[shown.start : shown.stop]))
        rows.mark(0, 1 + self._cursor.at - shown.start, rows.width)
        if self._has_more:
            rows.put(0, rows.height - 1, "There are more: / finds them by name", Ink.FAINT)

    def _columns(self, places: Sequence[Place]) -> list[Column]:
        passed = self._desk.report.now - self._read_at
        inks = [Ink.PLAIN if place.holds else Ink.FAINT for place in places]
        names = [
            _text(place.lock) if place.holds or at == 0 else "" for at, place in enumerate(places)
        ]
        states = ["held by" if place.holds else "waits" for place in places]
        whos = [UNKNOWN if place.who is None else _text(place.who) for place in places]
        tokens = [count(place.token) for place in places]
        times = [span(place.seconds_left - passed) for place in places]
        return [
            Column("LOCK", [(name, Ink.STRONG) for name in names], 5, to_the_right=False),
            Column("", list(zip(states, inks, strict=True)), 3, to_the_right=False),
            Column("WHO", list(zip(whos, inks, strict=True)), 4, to_the_right=False),
            Column("TOKEN", list(zip(tokens, inks, strict=True)), 1),
            Column("TIME LEFT", list(zip(times, inks, strict=True)), 2),
        ]


def _text(raw: bytes) -> str:
    return raw.decode(errors="backslashreplace")
