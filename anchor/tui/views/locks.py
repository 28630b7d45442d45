"""The locks screen: the jobs, and each lock's holders, followed by its waiters in order."""

from __future__ import annotations

from time import monotonic
from typing import TYPE_CHECKING

from anchor.client import Refused
from anchor.conventions.units import format_short_duration
from anchor.tui.canvas import Style
from anchor.tui.text import UNKNOWN, clip, format_count
from anchor.tui.views.jobs import JobsTable
from anchor.tui.widgets import Column, Cursor, FilterInput, draw_table

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.tui.canvas import Canvas
    from anchor.tui.model.client import DashboardClient
    from anchor.tui.model.locks import LockEntry, LockPage
    from anchor.tui.views.context import Hint, ViewContext

REREAD_SECONDS = 1.0
REREAD_SHARE = 1 / 20
"""The share of a node's time that polling may use, however many sessions it has."""

HEADING_ROWS = 2


class LocksView:
    """Polls the locks while it is visible, because session renewals produce no watch events."""

    def __init__(self, context: ViewContext, show_key: Callable[[bytes], None]) -> None:
        self._context = context
        self._show_key = show_key
        self._jobs = JobsTable(context, show_key)
        self._prefers_jobs = True
        self._first_row = HEADING_ROWS  # of the table of locks
        self._entries: Sequence[LockEntry] = ()
        self._has_more = False
        self._message = "reading…"
        self._cursor = Cursor()
        self._filter = FilterInput()
        self._is_reading = False
        self._read_at = 0.0
        self._next_poll_at = 0.0

    def refresh(self) -> None:
        """Reload before the next frame."""
        self._jobs.refresh()
        self._next_poll_at = 0.0

    def _poll(self, now: float) -> None:
        prefix = self._filter.text.encode(errors="surrogateescape")
        self._jobs.poll(now, prefix)
        if self._is_reading or now < self._next_poll_at:
            return
        self._is_reading = True

        def read(client: DashboardClient) -> tuple[LockPage, float]:
            started_at = monotonic()
            return client.locks(prefix), monotonic() - started_at

        def on_done(result: tuple[LockPage, float] | Exception) -> None:
            self._is_reading = False
            self._next_poll_at = now + REREAD_SECONDS
            if isinstance(result, Exception):
                self._message = str(result)
                if isinstance(result, Refused) and result.code == "forbidden":
                    self._entries = ()  # they belong to an earlier prefix
                return
            page, seconds = result
            self._next_poll_at = now + max(REREAD_SECONDS, seconds / REREAD_SHARE)
            if prefix != self._filter.text.encode(errors="surrogateescape"):
                self._next_poll_at = 0.0
            else:
                self._set_page(page)

        self._context.tasks.run("locks", read, on_done)

    def _set_page(self, page: LockPage) -> None:
        """Show a new page, keeping the cursor on the same entry."""
        current = self._current
        self._entries, self._has_more = page
        self._message = "" if self._entries else "No locks are held"
        self._read_at = self._context.model.now
        keys = [entry.key for entry in self._entries]
        if current is not None and current.key in keys:
            self._cursor.row = keys.index(current.key)

    @property
    def _current(self) -> LockEntry | None:
        index = self._cursor.row
        return self._entries[index] if 0 <= index < len(self._entries) else None

    @property
    def _has_both_tables(self) -> bool:
        return bool(self._jobs.page.rows and self._entries)

    @property
    def _is_on_jobs(self) -> bool:
        return self._prefers_jobs if self._has_both_tables else bool(self._jobs.page.rows)

    def press(self, key: str) -> bool:
        if self._filter.press(key):
            self.refresh()
        elif key in {"tab", "backtab"} and self._has_both_tables:
            self._prefers_jobs = not self._prefers_jobs
        elif self._is_on_jobs:
            return self._jobs.press(key)
        elif key in {"enter", "right", "l"}:
            self._open()
        else:
            return self._cursor.press(key, len(self._entries))
        return True

    def _open(self) -> None:
        """Show the entry's key. Deleting that key removes the entry from the lock's queue."""
        if self._current is not None:
            self._show_key(self._current.key)

    def click(self, _x: int, y: int) -> None:
        """Move the cursor to the clicked entry, or open it if the cursor is already there."""
        was_on_jobs, self._prefers_jobs = self._is_on_jobs, y < self._first_row
        self._jobs.click(y - HEADING_ROWS)
        index = self._cursor.top + y - self._first_row - 1
        if y <= self._first_row or index >= len(self._entries):
            return
        if index == self._cursor.row and not was_on_jobs:
            self._open()
        self._cursor.row = index

    def hints(self) -> list[Hint]:
        if self._filter.is_typing:
            return [("↵", "keep"), ("Esc", "all locks")]
        switch = [("Tab", "other table")] if self._has_both_tables else []
        return [("↵", "its key"), ("/", "find"), ("j k", "move"), *switch]

    def draw(self, canvas: Canvas) -> None:
        """Draw the jobs, and one row for each holder and waiter."""
        if not self._context.model.is_paused:
            self._poll(self._context.model.now)
        x = canvas.put(0, 0, "JOBS AND LOCKS", Style.FAINT) + 2
        if self._filter.is_typing:
            self._filter.draw(canvas.part(x, 0, canvas.width - x, 1))
        else:
            canvas.put(x, 0, clip(self._filter.text, canvas.width - x), Style.STRONG)
        height = canvas.height - HEADING_ROWS
        lock_rows = min(1 + len(self._entries) + self._has_more, height // 2)
        jobs = canvas.part(0, HEADING_ROWS, canvas.width, height - lock_rows)
        self._first_row = HEADING_ROWS + self._jobs.draw(jobs, has_cursor=self._is_on_jobs)
        rows = canvas.part(0, self._first_row, canvas.width, canvas.height - self._first_row)
        if not self._entries:
            rows.put(0, 0, clip(self._message, rows.width), Style.FAINT)
            return
        visible = self._cursor.window(len(self._entries), rows.height - 1 - self._has_more)
        draw_table(rows, self._columns(self._entries[visible.start : visible.stop]))
        if not self._is_on_jobs:
            rows.mark(0, 1 + self._cursor.row - visible.start, rows.width)
        if self._has_more:
            rows.put(0, rows.height - 1, "There are more: / finds them by name", Style.FAINT)

    def _columns(self, entries: Sequence[LockEntry]) -> list[Column]:
        elapsed = self._context.model.now - self._read_at
        styles = [Style.PLAIN if entry.holds else Style.FAINT for entry in entries]
        names = [
            _text(entry.lock) if entry.holds or index == 0 else ""
            for index, entry in enumerate(entries)
        ]
        states = ["held by" if entry.holds else "waits" for entry in entries]
        labels = [UNKNOWN if entry.label is None else _text(entry.label) for entry in entries]
        tokens = [format_count(entry.token) for entry in entries]
        times = [format_short_duration(entry.seconds_left - elapsed) for entry in entries]
        return [
            Column("LOCK", [(name, Style.STRONG) for name in names], 5, align_right=False),
            Column("", list(zip(states, styles, strict=True)), 3, align_right=False),
            Column("WHO", list(zip(labels, styles, strict=True)), 4, align_right=False),
            Column("TOKEN", list(zip(tokens, styles, strict=True)), 1),
            Column("TIME LEFT", list(zip(times, styles, strict=True)), 2),
        ]


def _text(raw: bytes) -> str:
    return raw.decode(errors="backslashreplace")
