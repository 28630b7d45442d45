"""The services screen: services and rollouts, or the instances or hosts of one of them."""

from __future__ import annotations

import shlex
import textwrap
from time import monotonic
from typing import TYPE_CHECKING

from anchor.conventions.units import format_short_duration
from anchor.tui.canvas import Style
from anchor.tui.model.services import Severity
from anchor.tui.text import clip, escape, format_count
from anchor.tui.widgets import Column, Cursor, FilterInput, draw_table

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.tui.canvas import Canvas
    from anchor.tui.model.client import DashboardClient
    from anchor.tui.model.services import Overview, Row
    from anchor.tui.views.context import Hint, ViewContext

MIN_REREAD_SECONDS, MAX_REREAD_SECONDS = 2.0, 30.0
REREAD_SHARE = 1 / 10
"""The share of the time that polling may use, within those limits."""

OLD_SECONDS = 5.0
"""From this age on, the age of the rows is shown."""

HEADING_ROWS, DETAIL_ROWS, MIN_TABLE_ROWS = 2, 4, 5
_STYLES = {Severity.FAILURE: Style.BAD, Severity.WARNING: Style.WARN, Severity.NONE: Style.GOOD}


class ServicesView:
    """Polls while it is visible. After an error it keeps the last rows, with a warning."""

    def __init__(self, context: ViewContext) -> None:
        self._context = context
        self._overview: Overview | None = None
        self._opened: Row | None = None  # the service or rollout whose members are listed
        self._rows: list[Row] = []
        self._visible = range(0)
        self._cursor = Cursor()
        self._filter = FilterInput()
        self._error = ""
        self._is_reading = False
        self._read_at = self._next_poll_at = 0.0

    def refresh(self) -> None:
        """Reload before the next frame."""
        self._next_poll_at = 0.0

    def _poll(self, now: float) -> None:
        if self._is_reading or now < self._next_poll_at:
            return
        self._is_reading = True
        self._next_poll_at = now + MIN_REREAD_SECONDS

        def read(client: DashboardClient) -> tuple[Overview, float]:
            started_at = monotonic()
            return client.services_and_rollouts(), monotonic() - started_at

        def on_done(result: tuple[Overview, float] | Exception) -> None:
            self._is_reading = False
            if isinstance(result, Exception):
                self._error = str(result)
                return
            self._overview, seconds = result
            self._error, self._read_at = "", now
            interval = max(MIN_REREAD_SECONDS, min(MAX_REREAD_SECONDS, seconds / REREAD_SHARE))
            self._next_poll_at = now + interval
            self._list(self._opened, self._current)

        self._context.tasks.run("services", read, on_done)

    def _list(self, opened: Row | None, selected: Row | None) -> None:
        """List the members of ``opened``, or else the overview, with the cursor on ``selected``."""
        rows = self._overview.rows if self._overview else ()
        self._opened = next((row for row in rows if opened and row.key == opened.key), None)
        words = self._filter.text.lower().split()
        self._rows = [
            row
            for row in (self._opened.members if self._opened else rows)
            if all(word in f"{row.kind} {row.name} {row.state}".lower() for word in words)
        ]
        keys = [row.key for row in self._rows]
        self._cursor.row = keys.index(selected.key) if selected and selected.key in keys else 0

    @property
    def _current(self) -> Row | None:
        return self._rows[self._cursor.row] if self._cursor.row < len(self._rows) else None

    def press(self, key: str) -> bool:
        if self._filter.press(key):
            self._list(self._opened, self._current)
        elif key in {"enter", "right", "l"}:
            self._open()
        elif key in {"esc", "left", "h", "backspace"} and self._opened:
            self._filter = FilterInput()
            self._list(None, self._opened)
        else:
            return self._cursor.press(key, len(self._rows))
        return True

    def _open(self) -> None:
        if self._current and self._current.members:
            self._filter = FilterInput()
            self._list(self._current, None)

    def click(self, _x: int, y: int) -> None:
        """Move the cursor to the clicked row, or open it if the cursor is already there."""
        index = self._visible.start + y - HEADING_ROWS - 1
        if index == self._cursor.row:
            self._open()
        elif index in self._visible:
            self._cursor.row = index

    def hints(self) -> list[Hint]:
        if self._filter.is_typing:
            return [("↵", "keep"), ("Esc", "all")]
        return [("Esc", "back") if self._opened else ("↵", "open"), ("/", "find"), ("j k", "move")]

    def draw(self, canvas: Canvas) -> None:
        """Draw the table, and below it the details of the selected row."""
        if not self._context.model.is_paused:
            self._poll(self._context.model.now)
        self._draw_heading(canvas)
        canvas.put(0, 1, clip(self._warning(), canvas.width), Style.WARN)
        body = canvas.part(0, HEADING_ROWS, canvas.width, canvas.height - HEADING_ROWS)
        details = self._details(body.width, body.height)
        self._visible = self._cursor.window(len(self._rows), body.height - len(details) - 2)
        if self._current is None:
            body.put(0, 0, clip(self._placeholder(), body.width), Style.FAINT)
            return
        self._draw_rows(body, self._rows[self._visible.start : self._visible.stop])
        body.mark(0, 1 + self._cursor.row - self._visible.start, body.width)
        for y, line in enumerate(details, body.height - len(details)):
            body.put(0, y, line)

    def _draw_heading(self, canvas: Canvas) -> None:
        opened, age = self._opened, self._context.model.now - self._read_at
        position = ""
        if self._rows:
            position = f"{format_count(self._cursor.row + 1)} of {format_count(len(self._rows))}"
        if self._overview and age >= OLD_SECONDS:
            position = f"read {format_short_duration(age)} ago  {position}"
        end = canvas.put_right(canvas.width, 0, position, Style.FAINT) - 1
        title = f"{opened.kind.upper()}  {opened.name}" if opened else "SERVICES AND ROLLOUTS"
        x = canvas.put(0, 0, clip(title, 2 * end // 3), Style.FAINT) + 2
        if self._filter.is_typing:
            self._filter.draw(canvas.part(x, 0, end - x, 1), 0, "/")
        elif self._filter.text:
            canvas.put(x, 0, clip(f"/{self._filter.text}", end - x), Style.STRONG)

    def _warning(self) -> str:
        cluster = self._context.model.cluster
        if self._error:
            return f"Not updated: {self._error}"
        if cluster.members and not cluster.leader_id:
            return "There is no leader, so these states may be out of date"
        if self._overview and self._overview.restricted:
            return f"You may not read all of {', '.join(self._overview.restricted)}"
        return ""

    def _placeholder(self) -> str:
        if self._overview is None:
            return "" if self._error else "reading…"
        if self._overview.rows or self._overview.restricted:
            return "No service or rollout to show"
        return "There is no service below services/ and no rollout below rollouts/"

    def _draw_rows(self, canvas: Canvas, rows: Sequence[Row]) -> None:
        names = [(row.name, Style.STRONG) for row in rows]
        states = [(row.state, _STYLES[row.severity]) for row in rows]
        columns = [
            Column("NAME", names, 4, align_right=False, max_width=canvas.width // 2),
            Column("STATE", states, 3, align_right=False),
        ]
        if self._opened is None:
            kinds = [(row.kind, Style.FAINT) for row in rows]
            columns.insert(0, Column("KIND", kinds, 1, align_right=False))
            columns.append(Column("READY", [(_ready(row), Style.PLAIN) for row in rows], 2))
        elif any(row.since for row in rows):
            columns.append(Column("FOR", [(self._age(row), Style.PLAIN) for row in rows], 2))
        x = draw_table(canvas, columns) + 2
        if canvas.width - x >= len("REASON"):
            canvas.put(x, 0, "REASON", Style.FAINT)
            for y, row in enumerate(rows, 1):
                canvas.put(x, y, clip(row.detail, canvas.width - x))

    def _age(self, row: Row) -> str:
        clock = self._context.model.clock
        return format_short_duration(clock.timestamp() - row.since.timestamp()) if row.since else ""

    def _details(self, width: int, height: int) -> list[str]:
        """Return the lines on the selected row. Advice is left out unless all of it fits."""
        if (row := self._current) is None:
            return []
        group, rows = self._opened or row, min(DETAIL_ROWS, height // 4)
        text = f"{row.name}: {row.detail or row.state}"
        reason = textwrap.wrap(text, width, max_lines=rows, placeholder="…")
        advice = [
            line
            for each in group.advice
            for line in textwrap.wrap(escape(each), width, break_on_hyphens=False)
        ]
        if len(reason) + len(advice) > height - MIN_TABLE_ROWS:
            advice = [clip(f"Next steps: anchor rollout {shlex.quote(group.name)}", width)]
        lines = reason + advice
        return lines + [""] * (rows - len(lines))


def _ready(row: Row) -> str:
    ready = sum(each.severity is Severity.NONE for each in row.members)
    return f"{ready}/{len(row.members)}" if row.members else ""
