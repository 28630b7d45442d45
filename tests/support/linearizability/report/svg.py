"""Renders a violation as SVG, with a lane per client and a bar per operation.

Bars are as wide as their text. The order of events is exact but distances are not, because to
scale, two 1 ms writes a second apart would be two dots.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from html import escape
from itertools import pairwise
from math import inf
from typing import NamedTuple

from tests.support.linearizability.checker import Violation
from tests.support.linearizability.history import Operation
from tests.support.linearizability.report.labels import describe_request, describe_result

# All in pixels.
CHARACTER_WIDTH = 8  # width of one character in the page's font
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


def render_svg(violation: Violation) -> str:
    """Return the SVG for a violation."""
    operations, contradicting = violation.operations, violation.contradicting
    clients = list(dict.fromkeys(operation.client for operation in operations))
    margin = CHARACTER_WIDTH * max(map(len, clients)) + 2 * PADDING
    tops = {client: LANE * lane for lane, client in enumerate(clients)}
    bars = [
        Bar(operation, margin + left, margin + right, tops[operation.client] + (LANE - BAR) // 2)
        for operation, (left, right) in zip(operations, positions_of(operations), strict=True)
    ]
    width, height = max(WIDTH, *(bar.right + GAP for bar in bars)), LANE * len(clients)
    bars = [bar._replace(right=width) if bar.operation.deadline == inf else bar for bar in bars]
    size = f'width="{width}" height="{height}" viewBox="0 0 {width} {height}"'
    return "\n".join(
        [
            f'<svg role="img" {size} aria-label="{escape(violation.reason)}">',
            *(draw_lane(client, top, margin, width) for client, top in tops.items()),
            *draw_connectors([bar for bar in bars if bar.operation in contradicting]),
            *(draw_bar(bar, is_contradicting=bar.operation in contradicting) for bar in bars),
            "</svg>",
        ]
    )


def positions_of(operations: Sequence[Operation]) -> list[tuple[int, int]]:
    """Return each bar's left and right edge, in time order and wide enough for its text."""
    intervals = [((o.began, "begins"), (o.deadline, "ends")) for o in operations]
    widths = [min_width_of(operation) for operation in operations]
    positions: dict[tuple[float, str], int] = {}
    free = 0
    for instant in sorted({instant for interval in intervals for instant in interval}):
        ending = [
            positions[begin] + width
            for (begin, end), width in zip(intervals, widths, strict=True)
            if end == instant
        ]
        positions[instant] = max([free, *ending])
        free = positions[instant] + GAP
    return [(positions[begin], positions[end]) for begin, end in intervals]


def min_width_of(operation: Operation) -> int:
    """Return the minimum width of an operation's bar."""
    return (
        CHARACTER_WIDTH * max(len(describe_request(operation)), len(describe_result(operation)) + 2)
        + 2 * PADDING
    )


def draw_lane(client: str, top: int, left: int, right: int) -> str:
    """Draw a client's name and its lane."""
    middle = top + LANE // 2
    return (
        f'<text class="client" x="0" y="{middle}">{escape(client)}</text>'
        f'<path class="lane" d="M{left} {middle}H{right}"/>'
    )


def draw_connectors(bars: Sequence[Bar]) -> Iterator[str]:
    """Draw lines between the bars that contradict each other."""
    for (left, top), (right, bottom) in pairwise(bar.middle for bar in bars):
        bend = (left + right) // 2
        yield (
            f'<path class="thread" d="M{left} {top}'
            f'C{bend} {top} {bend} {bottom} {right} {bottom}"/>'
        )


def draw_bar(bar: Bar, *, is_contradicting: bool) -> str:
    """Draw an operation, with its exact times as a tooltip."""
    operation, left, right, top = bar
    classes = [
        "bar",
        *(["wrong"] if is_contradicting else []),
        *(["lost"] if operation.deadline == inf else []),
    ]
    times = f"{operation.began} to {operation.deadline}"
    x, lines = left + PADDING, (describe_request(operation), f"→ {describe_result(operation)}")
    return (
        f'<g class="{" ".join(classes)}"><title>{escape(operation.client)}, {times}</title>'
        f'<rect x="{left}" y="{top}" width="{right - left}" height="{BAR}" rx="7"/>'
        f'<text x="{x}" y="{top + 15}">{escape(lines[0])}</text>'
        f'<text class="result" x="{x}" y="{top + 32}">{escape(lines[1])}</text></g>'
    )
