"""The events screen: the event logs of all nodes, with a text filter.

The cluster screen draws its list of events with the same functions.
"""

from __future__ import annotations

import textwrap
from functools import lru_cache
from typing import TYPE_CHECKING, NamedTuple

from anchor.tui.canvas import Style
from anchor.tui.text import clip, escape, format_count, width_of
from anchor.tui.widgets import Cursor, FilterInput

if TYPE_CHECKING:
    import datetime as dt
    from collections.abc import Sequence

    from anchor.tui.canvas import Canvas
    from anchor.tui.model.status import Event
    from anchor.tui.views.context import Hint, ViewContext

HEADING_ROWS = 2


def _matches(event: Event, words: Sequence[str]) -> bool:
    """Return whether the event's kind, node and message together contain all the words."""
    text = f"{event.kind} {event.node_id} {event.message}".lower()
    return all(word in text for word in words)


class EventsView:
    """Lists events with the newest at the bottom. A cursor on the newest one follows new events."""

    def __init__(self, context: ViewContext) -> None:
        self._context = context
        self._cursor = Cursor()
        self._at_end = True
        self._row_count = 0  # as last drawn; a long event takes several rows
        self._filter = FilterInput()

    def draw(self, canvas: Canvas) -> None:
        events = self._filtered()
        rows = event_rows(events, canvas.width, self._context.model.clock.tzinfo)
        self._row_count = len(rows)
        if self._at_end:
            self._cursor.row = len(rows) - 1
        x = canvas.put(0, 0, "EVENTS", Style.FAINT) + 2
        if self._filter.is_typing:
            self._filter.draw(canvas.part(x, 0, canvas.width - x, 1), 0, "/")
        elif self._filter.text:
            x = canvas.put(x, 0, f"/{self._filter.text}", Style.STRONG) + 2
            total = len(self._context.model.events)
            canvas.put(x, 0, f"{format_count(len(events))} of {format_count(total)}")
        below = canvas.part(0, HEADING_ROWS, canvas.width, canvas.height - HEADING_ROWS)
        if not events:
            below.put(0, 0, "No events", Style.FAINT)
            return
        visible = self._cursor.window(len(rows), below.height)
        draw_rows(below, rows[visible.start : visible.stop])
        below.mark(0, self._cursor.row - visible.start, below.width)

    def _filtered(self) -> Sequence[Event]:
        words = self._filter.text.lower().split()
        if not words:
            return self._context.model.events
        return [event for event in self._context.model.events if _matches(event, words)]

    def press(self, key: str) -> bool:
        was_typing = self._filter.is_typing
        if self._filter.press(key):
            self._at_end |= was_typing
            return True
        if not self._cursor.press(key, self._row_count):
            return False
        self._at_end = self._cursor.row >= self._row_count - 1
        return True

    def click(self, _x: int, y: int) -> None:
        """Move the cursor to the clicked event."""
        if y >= HEADING_ROWS:
            self._cursor.row = self._cursor.top + y - HEADING_ROWS
            self._at_end = self._cursor.row >= self._row_count - 1

    def hints(self) -> list[Hint]:
        if self._filter.is_typing:
            return [("↵", "keep"), ("Esc", "all events")]
        return [("/", "filter"), ("G", "newest"), ("j k", "move")]


KIND_MIN_WIDTH = 70
KIND_CELLS = len("membership")
MAX_EVENT_ROWS = 6
DUPLICATE_SECONDS = 10.0
"""Identical events from two nodes within this time count as one."""


class Row(NamedTuple):
    """A row of the list. In the further rows of a long message, the labels are blank."""

    time_and_kind: str
    node: str
    text: str
    style: Style


def event_rows(events: Sequence[Event], width: int, zone: dt.tzinfo | None) -> list[Row]:
    """Lay out events in the given order for this width, with times in ``zone``."""
    node_cells = min(16, max((width_of(event.node_id) for event in events), default=0))
    return [row for event in events for row in _rows_of(event, width, node_cells, zone)]


@lru_cache(maxsize=32_768)  # The events screen lays out thousands of events for each frame.
def _rows_of(event: Event, width: int, node_cells: int, zone: dt.tzinfo | None) -> list[Row]:
    label = f"{event.time.astimezone(zone):%H:%M:%S}  " if event.time else " " * 10
    if width >= KIND_MIN_WIDTH:
        label += clip(event.kind, KIND_CELLS + 1).ljust(KIND_CELLS + 2)
    node = clip(event.node_id, node_cells)
    node += " " * (node_cells + 2 - width_of(node))
    indent = width_of(label + node)
    first, *rest = textwrap.wrap(
        escape(event.message),
        width - indent,
        max_lines=MAX_EVENT_ROWS,
        placeholder=" …",
        break_on_hyphens=False,
    ) or [""]
    style = Style.STRONG if event.role == "leader" else Style.PLAIN
    return [Row(label, node, first, style), *(Row(" " * indent, "", each, style) for each in rest)]


def draw_rows(canvas: Canvas, rows: Sequence[Row]) -> None:
    """Draw the rows from the top."""
    for y, row in enumerate(rows):
        x = canvas.put(0, y, row.time_and_kind, Style.FAINT)
        x = canvas.put(x, y, row.node)
        canvas.put(x, y, clip(row.text, canvas.width - x), row.style)


def without_duplicates(events: Sequence[Event]) -> list[Event]:
    """Drop the events that repeat another node's, since every member logs most changes."""
    last_seen: dict[tuple[str, str], Event] = {}
    kept = []
    for event in events:
        previous = last_seen.get((event.kind, event.message))
        if event.is_follower_report or (previous is not None and _is_duplicate(previous, event)):
            continue
        last_seen[event.kind, event.message] = event
        kept.append(event)
    return kept


def _is_duplicate(previous: Event, event: Event) -> bool:
    if previous.node_id == event.node_id or previous.time is None or event.time is None:
        return False
    return abs((event.time - previous.time).total_seconds()) < DUPLICATE_SECONDS
