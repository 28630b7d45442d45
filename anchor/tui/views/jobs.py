"""The table of jobs, above the locks on their screen."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.conventions.jobs import KEY_SUFFIX, LOST, USUAL_PREFIX
from anchor.conventions.units import format_short_duration
from anchor.tui.canvas import Style
from anchor.tui.model.jobs import JobPage
from anchor.tui.text import UNKNOWN, clip, format_count
from anchor.tui.widgets import Column, Cursor, draw_table, wrap

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from datetime import datetime

    from anchor.tui.canvas import Canvas
    from anchor.tui.model.jobs import JobRow
    from anchor.tui.views.context import ViewContext
    from anchor.tui.widgets import Text

REREAD_SECONDS = 5.0
NOTE_ROWS = 2


class JobsTable:
    """Polls while it is visible. It takes no space if there is no job that the user may read."""

    def __init__(self, context: ViewContext, show_key: Callable[[bytes], None]) -> None:
        self._context = context
        self._show_key = show_key
        self.page = JobPage()
        self._error = ""
        self._cursor = Cursor()
        self._visible = range(0)
        self._is_reading = False
        self._next_poll_at = 0.0

    def refresh(self) -> None:
        """Reload before the next frame."""
        self._next_poll_at = 0.0

    def poll(self, now: float, prefix: bytes) -> None:
        """Reload if it is time. Without a prefix, the node would have to scan all keys."""
        if self._is_reading or now < self._next_poll_at:
            return
        self._is_reading, self._next_poll_at = True, now + REREAD_SECONDS

        def on_done(result: JobPage | Exception) -> None:
            self._is_reading, self._error = False, ""
            if isinstance(result, Exception):
                self.page, self._error = JobPage(), f"The jobs could not be read: {result}"
            else:
                self._set_page(result)

        self._context.tasks.run("jobs", lambda client: client.jobs(prefix or USUAL_PREFIX), on_done)

    def _set_page(self, page: JobPage) -> None:
        """Show a new page. The cursor stays on its job, or on the first row."""
        name = self.page.rows[self._cursor.row].name if self.page.rows and self._cursor.row else b""
        self.page, names = page, [row.name for row in page.rows]
        self._cursor.row = names.index(name) if name in names else 0

    def press(self, key: str) -> bool:
        if key not in {"enter", "right", "l"}:
            return self._cursor.press(key, len(self.page.rows))
        self._show_key(self.page.rows[self._cursor.row].name + KEY_SUFFIX)
        return True

    def click(self, y: int) -> None:
        """Move the cursor to the clicked job."""
        if (index := self._visible.start + y - 1) in self._visible:
            self._cursor.row = index

    def draw(self, canvas: Canvas, *, has_cursor: bool) -> int:
        """Draw the jobs, and a note on the selected one. Return the number of rows used."""
        rows = self.page.rows
        if not rows:
            canvas.put(0, 0, clip(self._error, canvas.width), Style.WARN)
            return NOTE_ROWS if self._error else 0
        self._visible = self._cursor.window(len(rows), max(1, canvas.height - 1 - NOTE_ROWS))
        draw_table(canvas, self._columns(rows[self._visible.start : self._visible.stop]))
        if has_cursor:
            canvas.mark(0, 1 + self._cursor.row - self._visible.start, canvas.width)
        job, top = rows[self._cursor.row], 1 + len(self._visible)
        note = job.problem or "; ".join(filter(None, (job.schedule, job.note)))
        if self.page.has_more or len(self._visible) < len(rows):
            note = f"{self._cursor.row + 1} of {len(rows)}{'+' * self.page.has_more}: {note}"
        for y, line in enumerate(wrap(note, canvas.width)[:NOTE_ROWS], top):
            canvas.put(0, y, line, Style.BAD if job.problem else Style.FAINT)
        return top + NOTE_ROWS

    def _columns(self, rows: Sequence[JobRow]) -> list[Column]:
        now = self._context.model.clock

        def cells(text_of: Callable[[JobRow], str]) -> list[Text]:
            return [(text_of(row), Style.PLAIN) for row in rows]

        names = [(row.name.decode(errors="backslashreplace"), Style.STRONG) for row in rows]
        states = [(row.state, Style.BAD if row.problem else Style.PLAIN) for row in rows]
        return [
            Column("JOB", names, 7, align_right=False, max_width=24),
            Column("STATE", states, 6, align_right=False),
            Column(
                "HOST", cells(lambda row: row.host or UNKNOWN), 2, align_right=False, max_width=12
            ),
            Column("STARTED", cells(lambda row: _relative(row.start, now)), 5),
            Column("TOOK", cells(_duration), 1),
            Column("EXIT", cells(lambda row: format_count(row.exit_code)), 3),
            Column("NEXT", cells(lambda row: _relative(row.next, now)), 4),
        ]


def _relative(time: datetime | None, now: datetime) -> str:
    if time is None:
        return UNKNOWN
    duration = format_short_duration(abs((time - now).total_seconds()))
    return f"in {duration}" if time > now else f"{duration} ago"


def _duration(row: JobRow) -> str:
    if row.start and row.end:
        return format_short_duration((row.end - row.start).total_seconds())
    return "runs" if row.start and row.state != LOST else UNKNOWN
