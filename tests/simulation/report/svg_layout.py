"""Row and label positions for the SVG diagram, in pixels."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator
from math import inf, log2

from tests.simulation.report.timeline import Timeline
from tests.support.linearizability import Operation

TOP = 76  # space for the node names
ROW = 15
CHARACTER_WIDTH = 6.7  # width of one character


class Rows:
    """Assigns each event its own row, in time order."""

    def __init__(self, instants: Iterable[tuple[float, object]]) -> None:
        self._times: list[float] = []
        self._heights: list[float] = []
        self._rows: dict[tuple[float, object], float] = {}
        y, before = float(TOP), inf
        for at_ms, event in sorted(dict.fromkeys(instants), key=lambda instant: instant[0]):
            y += ROW + min(40.0, 6 * log2(1 + max(0.0, at_ms - before) / 5))
            before = at_ms
            self._times.append(at_ms)
            self._heights.append(y)
            self._rows[at_ms, event] = y
        self.bottom = y + 2 * ROW

    def y_of(self, at_ms: float, event: object) -> float:
        """Return the y coordinate of an event."""
        return self._rows[at_ms, event]

    def y_at(self, at_ms: float) -> float:
        """Return the interpolated y coordinate of a time, clamped to the diagram's edges."""
        after = bisect_right(self._times, at_ms)
        if after == 0:
            return TOP
        if after == len(self._times):
            return self.bottom if at_ms > self._times[-1] else self._heights[-1]
        began, ended = self._times[after - 1], self._times[after]
        fraction = (at_ms - began) / (ended - began)
        return self._heights[after - 1] + fraction * (
            self._heights[after] - self._heights[after - 1]
        )

    def times(self) -> Iterator[tuple[float, float]]:
        """Yield (time, y) pairs for the time labels, at least three rows apart."""
        last = -inf
        for at_ms, y in zip(self._times, self._heights, strict=True):
            if y - last >= 3 * ROW:
                last = y
                yield at_ms, y


def instants_of(timeline: Timeline) -> Iterator[tuple[float, object]]:
    """Yield every event that needs a row, with causes before effects at the same instant.

    The messages of one broadcast start in the same row.
    """
    finished = [arrow for arrow in timeline.arrows if arrow.ended_ms <= timeline.ended_ms]
    yield from ((arrow.ended_ms, id(arrow)) for arrow in finished if arrow.ended_ms > arrow.sent_ms)
    yield from ((annotation.at_ms, id(annotation)) for annotation in timeline.notes)
    yield from ((arrow.sent_ms, arrow.message.sender) for arrow in timeline.arrows)
    yield from (
        (arrow.ended_ms, id(arrow)) for arrow in finished if arrow.ended_ms == arrow.sent_ms
    )
    for operation in timeline.operations:
        yield end_of(operation, timeline), id(operation)


def end_of(operation: Operation, timeline: Timeline) -> float:
    """Return the operation's end time, clamped to the end of the timeline."""
    return min(operation.ended, timeline.ended_ms)


class Labels:
    """Places short labels so that they do not overlap."""

    def __init__(self) -> None:
        self._taken: list[tuple[float, float, float]] = []  # (center x, center y, half width)

    def choose_position(
        self, text: str, positions: Iterable[tuple[float, float]]
    ) -> tuple[float, float]:
        """Return the first free position, or the last one if none is free."""
        half = CHARACTER_WIDTH * len(text) / 2 + 2
        x = y = 0.0
        for x, y in positions:
            if not any(
                abs(x - other_x) < half + other_half and abs(y - other_y) < ROW - 3
                for other_x, other_y, other_half in self._taken
            ):
                break
        self._taken.append((x, y, half))
        return x, y
