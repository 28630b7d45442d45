"""The events screen: the event logs of all nodes, with a text filter.

The cluster screen draws its list of events with the same functions.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.tui.canvas import Style
from anchor.tui.text import clip, format_count, width_of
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
        self._filter = FilterInput()

    def draw(self, canvas: Canvas) -> None:
        events = self._filtered()
        if self._at_end:
            self._cursor.row = len(events) - 1
        x = canvas.put(0, 0, "EVENTS", Style.FAINT) + 2
        if self._filter.is_typing:
            self._filter.draw(canvas.part(x, 0, canvas.width - x, 1), 0, "/")
        elif self._filter.text:
            x = canvas.put(x, 0, f"/{self._filter.text}", Style.STRONG) + 2
            total = len(self._context.model.events)
            canvas.put(x, 0, f"{format_count(len(events))} of {format_count(total)}")
        rows = canvas.part(0, HEADING_ROWS, canvas.width, canvas.height - HEADING_ROWS)
        if not events:
            rows.put(0, 0, "No events", Style.FAINT)
            return
        visible = self._cursor.window(len(events), rows.height)
        zone = self._context.model.clock.tzinfo
        draw_events(
            rows, events[visible.start : visible.stop], zone, self._cursor.row - visible.start
        )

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
        count_now = len(self._filtered())
        if not self._cursor.press(key, count_now):
            return False
        self._at_end = self._cursor.row >= count_now - 1
        return True

    def click(self, _x: int, y: int) -> None:
        """Move the cursor to the clicked event."""
        if y >= HEADING_ROWS:
            self._cursor.row = self._cursor.top + y - HEADING_ROWS
            self._at_end = self._cursor.row >= len(self._filtered()) - 1

    def hints(self) -> list[Hint]:
        if self._filter.is_typing:
            return [("↵", "keep"), ("Esc", "all events")]
        return [("/", "filter"), ("G", "newest"), ("j k", "move")]


KIND_MIN_WIDTH = 70
DUPLICATE_SECONDS = 10.0
"""Identical events from two nodes within this time count as one."""


def draw_events(
    canvas: Canvas, events: Sequence[Event], zone: dt.tzinfo | None, cursor: int | None = None
) -> None:
    """Draw one event per row in the given order, with times in ``zone``."""
    node_cells = min(16, max((width_of(event.node_id) for event in events), default=0))
    for y, event in enumerate(events[: canvas.height]):
        time = event.time.astimezone(zone) if event.time else None
        x = canvas.put(0, y, f"{time:%H:%M:%S}" if time else " " * 8, Style.FAINT) + 2
        if canvas.width >= KIND_MIN_WIDTH:
            canvas.put(x, y, event.kind, Style.FAINT)
            x += len("membership") + 2
        canvas.put(x, y, clip(event.node_id, node_cells), Style.PLAIN)
        x += node_cells + 2
        style = Style.STRONG if event.role == "leader" else Style.PLAIN
        canvas.put(x, y, clip(event.message, canvas.width - x), style)
        if y == cursor:
            canvas.mark(0, y, canvas.width)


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
