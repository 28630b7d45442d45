"""The events screen: the event logs of all nodes, with a text filter."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.tui.views.event_list import draw_events
from anchor.tui.widgets.canvas import Ink
from anchor.tui.widgets.cursor import Cursor
from anchor.tui.widgets.line_input import Line
from anchor.tui.widgets.text import count

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.tui.model.status import Event
    from anchor.tui.views.context import Desk, Hint
    from anchor.tui.widgets.canvas import Picture

HEADING_ROWS = 2


def _has(event: Event, words: Sequence[str]) -> bool:
    """Return whether the event's kind, node and message together contain all the words."""
    text = f"{event.kind} {event.node_id} {event.message}".lower()
    return all(word in text for word in words)


class EventsView:
    """Lists events with the newest at the bottom. A cursor on the newest one follows new events."""

    def __init__(self, desk: Desk) -> None:
        self._desk = desk
        self._cursor = Cursor()
        self._follows = True
        self._filter = Line()
        self._is_typing = False

    def draw(self, picture: Picture) -> None:
        events = self._chosen()
        if self._follows:
            self._cursor.at = len(events) - 1
        x = picture.put(0, 0, "EVENTS", Ink.FAINT) + 2
        if self._is_typing:
            self._filter.draw(picture.part(x, 0, picture.width - x, 1), 0, "/")
        elif self._filter.text:
            x = picture.put(x, 0, f"/{self._filter.text}", Ink.STRONG) + 2
            picture.put(x, 0, f"{count(len(events))} of {count(len(self._desk.report.events))}")
        rows = picture.part(0, HEADING_ROWS, picture.width, picture.height - HEADING_ROWS)
        if not events:
            rows.put(0, 0, "No events", Ink.FAINT)
            return
        shown = self._cursor.window(len(events), rows.height)
        zone = self._desk.report.clock.tzinfo
        draw_events(rows, events[shown.start : shown.stop], zone, self._cursor.at - shown.start)

    def _chosen(self) -> Sequence[Event]:
        words = self._filter.text.lower().split()
        if not words:
            return self._desk.report.events
        return [event for event in self._desk.report.events if _has(event, words)]

    def press(self, key: str) -> bool:
        if self._is_typing:
            self._type(key)
            return True
        if key == "/":
            self._is_typing = True
            return True
        if key == "esc" and self._filter.text:
            self._filter.replace("")
            return True
        count_now = len(self._chosen())
        if not self._cursor.press(key, count_now):
            return False
        self._follows = self._cursor.at >= count_now - 1
        return True

    def _type(self, key: str) -> None:
        if key in {"esc", "enter"}:
            self._is_typing = False
        if key == "esc":
            self._filter.replace("")
        self._filter.press(key)
        self._follows = True

    def click(self, _x: int, y: int) -> None:
        """Move the cursor to the clicked event."""
        if y >= HEADING_ROWS:
            self._cursor.at = self._cursor.top + y - HEADING_ROWS
            self._follows = self._cursor.at >= len(self._chosen()) - 1

    def hints(self) -> list[Hint]:
        if self._is_typing:
            return [("↵", "keep"), ("Esc", "all events")]
        return [("/", "filter"), ("G", "newest"), ("j k", "move")]
