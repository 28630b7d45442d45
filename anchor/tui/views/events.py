"""The events screen: the event logs of all nodes, with a text filter."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.tui.views.event_list import draw_events
from anchor.tui.widgets.canvas import Style
from anchor.tui.widgets.cursor import Cursor
from anchor.tui.widgets.line_input import FilterInput
from anchor.tui.widgets.text import format_count

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.tui.model.status import Event
    from anchor.tui.views.context import Hint, ViewContext
    from anchor.tui.widgets.canvas import Canvas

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
            canvas.put(
                x,
                0,
                f"{format_count(len(events))} of {format_count(len(self._context.model.events))}",
            )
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
