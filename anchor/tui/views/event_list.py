"""Draws lists of events, for the cluster screen and the events screen."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.tui.widgets.canvas import Style
from anchor.tui.widgets.text import clip, width_of

if TYPE_CHECKING:
    import datetime as dt
    from collections.abc import Sequence

    from anchor.tui.model.status import Event
    from anchor.tui.widgets.canvas import Canvas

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
        style = Style.STRONG if event.message.startswith("became leader") else Style.PLAIN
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
