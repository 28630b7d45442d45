"""Draws lists of events, for the cluster screen and the events screen."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.tui.widgets.canvas import Ink
from anchor.tui.widgets.text import clip, width_of

if TYPE_CHECKING:
    import datetime as dt
    from collections.abc import Sequence

    from anchor.tui.model.status import Event
    from anchor.tui.widgets.canvas import Picture

NARROW = 70
SAME_SECONDS = 10.0
"""Identical events from two nodes within this time count as one."""


def draw_events(
    picture: Picture, events: Sequence[Event], zone: dt.tzinfo | None, cursor: int | None = None
) -> None:
    """Draw one event per row in the given order, with times in ``zone``."""
    node_cells = min(16, max((width_of(event.node_id) for event in events), default=0))
    for y, event in enumerate(events[: picture.height]):
        time = event.time.astimezone(zone) if event.time else None
        x = picture.put(0, y, f"{time:%H:%M:%S}" if time else " " * 8, Ink.FAINT) + 2
        if picture.width >= NARROW:
            picture.put(x, y, event.kind, Ink.FAINT)
            x += len("membership") + 2
        picture.put(x, y, clip(event.node_id, node_cells), Ink.PLAIN)
        x += node_cells + 2
        picture.put(x, y, clip(event.message, picture.width - x), ink_of(event))
        if y == cursor:
            picture.mark(0, y, picture.width)


def first_told(events: Sequence[Event]) -> list[Event]:
    """Drop the events that repeat another node's, since every member logs most changes."""
    told: dict[tuple[str, str], Event] = {}
    kept = []
    for event in events:
        before = told.get((event.kind, event.message))
        if event.is_echo or (before is not None and _is_told_again(before, event)):
            continue
        told[event.kind, event.message] = event
        kept.append(event)
    return kept


def _is_told_again(before: Event, event: Event) -> bool:
    if before.node_id == event.node_id or before.time is None or event.time is None:
        return False
    return abs((event.time - before.time).total_seconds()) < SAME_SECONDS


def ink_of(event: Event) -> Ink:
    """Return an event's style. Winning an election is emphasized."""
    return Ink.STRONG if event.message.startswith("became leader") else Ink.PLAIN
