"""Renders a violation as SVG, with a lane per client and a bar per operation.

Bars are as wide as their text. The order of events is exact but distances are not, because to
scale, two 1 ms writes a second apart would be two dots.
"""

from __future__ import annotations

from html import escape
from itertools import pairwise
from math import inf
from typing import TYPE_CHECKING, NamedTuple

from tests.linearizability.wording import asked, told

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from tests.linearizability.checker import Violation
    from tests.linearizability.history import Operation

# All in pixels.
CHARACTER = 8  # width of one character in the page's font
PADDING = 12  # between a text and the edge of its bar
GAP = 24  # minimum distance between two instants
WIDTH = 640  # minimum width of a drawing
LANE, BAR = 62, 46  # heights


class Bar(NamedTuple):
    """An operation and its position."""

    operation: Operation
    left: int
    right: int
    top: int

    @property
    def middle(self) -> tuple[int, int]:
        """The point where connecting lines end."""
        return (self.left + self.right) // 2, self.top + BAR // 2


def drawing_of(violation: Violation) -> str:
    """Return the SVG for a violation."""
    operations, contradicting = violation.operations, violation.contradicting
    clients = list(dict.fromkeys(operation.client for operation in operations))
    margin = CHARACTER * max(map(len, clients)) + 2 * PADDING
    tops = {client: LANE * lane for lane, client in enumerate(clients)}
    bars = [
        Bar(operation, margin + left, margin + right, tops[operation.client] + (LANE - BAR) // 2)
        for operation, (left, right) in zip(operations, places_of(operations), strict=True)
    ]
    width, height = max(WIDTH, *(bar.right + GAP for bar in bars)), LANE * len(clients)
    bars = [bar._replace(right=width) if bar.operation.due == inf else bar for bar in bars]
    size = f'width="{width}" height="{height}" viewBox="0 0 {width} {height}"'
    return "\n".join(
        [
            f'<svg role="img" {size} aria-label="{escape(violation.why)}">',
            *(drawn_lane(client, top, margin, width) for client, top in tops.items()),
            *drawn_threads([bar for bar in bars if bar.operation in contradicting]),
            *(drawn_bar(bar, wrong=bar.operation in contradicting) for bar in bars),
            "</svg>",
        ]
    )


def places_of(operations: Sequence[Operation]) -> list[tuple[int, int]]:
    """Return each bar's left and right edge, in time order and wide enough for its text."""
    spans = [((o.began, "begins"), (o.due, "ends")) for o in operations]
    rooms = [room_of(operation) for operation in operations]
    places: dict[tuple[float, str], int] = {}
    free = 0
    for instant in sorted({instant for span in spans for instant in span}):
        ending = [
            places[begin] + room
            for (begin, end), room in zip(spans, rooms, strict=True)
            if end == instant
        ]
        places[instant] = max([free, *ending])
        free = places[instant] + GAP
    return [(places[begin], places[end]) for begin, end in spans]


def room_of(operation: Operation) -> int:
    """Return the minimum width of an operation's bar."""
    return CHARACTER * max(len(asked(operation)), len(told(operation)) + 2) + 2 * PADDING


def drawn_lane(client: str, top: int, left: int, right: int) -> str:
    """Draw a client's name and its lane."""
    middle = top + LANE // 2
    return (
        f'<text class="client" x="0" y="{middle}">{escape(client)}</text>'
        f'<path class="lane" d="M{left} {middle}H{right}"/>'
    )


def drawn_threads(bars: Sequence[Bar]) -> Iterator[str]:
    """Draw lines between the bars that contradict each other."""
    for (left, top), (right, bottom) in pairwise(bar.middle for bar in bars):
        bend = (left + right) // 2
        yield (
            f'<path class="thread" d="M{left} {top}'
            f'C{bend} {top} {bend} {bottom} {right} {bottom}"/>'
        )


def drawn_bar(bar: Bar, *, wrong: bool) -> str:
    """Draw an operation, with its exact times as a tooltip."""
    operation, left, right, top = bar
    looks = ["bar", *(["wrong"] if wrong else []), *(["lost"] if operation.due == inf else [])]
    times = f"{operation.began} to {operation.due}"
    x, lines = left + PADDING, (asked(operation), f"→ {told(operation)}")
    return (
        f'<g class="{" ".join(looks)}"><title>{escape(operation.client)}, {times}</title>'
        f'<rect x="{left}" y="{top}" width="{right - left}" height="{BAR}" rx="7"/>'
        f'<text x="{x}" y="{top + 15}">{escape(lines[0])}</text>'
        f'<text class="told" x="{x}" y="{top + 32}">{escape(lines[1])}</text></g>'
    )
