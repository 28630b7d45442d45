"""Renders the last events of a run as a space-time diagram in plain text.

::

         ms  n1    n2    n3
     3120.4  ●────▶│────✗│     append 17, lost
     3122.0  ◀────●│     │     has 17
     3122.0  ┃     │     │     n1 commits 17
     3122.3  ┃     │     │     c1: k0 put c1.4 → done @17 (sent at 3119.8)

Each column is a node: ``┃`` leader, ``│`` follower, ``┊`` candidate, ``░`` paused, blank if down.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import groupby
from math import inf
from typing import NamedTuple

from tests.simulation.report.labels import shorten
from tests.simulation.report.timeline import Arrow, NodeState, Timeline
from tests.support.linearizability.report.labels import describe_request, describe_result

COLUMN_WIDTH = 7
LATE_MS = 100.0  # a slower message gets a second line at its arrival time
LANES = {
    NodeState.FOLLOWER: "│",
    NodeState.CANDIDATE: "┊",
    NodeState.LEADER: "┃",
    NodeState.PAUSED: "░",
    NodeState.DOWN: " ",
}


class DiagramLine(NamedTuple):
    """One line of the diagram: a message to one or more nodes, or an annotation."""

    at_ms: float
    text: str
    sender: str = ""
    heads: dict[str, str] = {}  # noqa: RUF012 - arrow head by recipient; never mutated


def render_text(timeline: Timeline) -> str:
    """Render a timeline as text."""
    lines = sorted(
        [*message_lines(timeline.arrows), *other_lines(timeline)], key=lambda line: line.at_ms
    )
    nodes = list(timeline.periods)
    heading = " " * 11 + "".join(node_id.ljust(COLUMN_WIDTH) for node_id in nodes)
    if timeline.violation:
        lines.append(DiagramLine(timeline.ended_ms, timeline.violation.upper()))
    return "\n".join([heading.rstrip(), *(render_line(line, nodes, timeline) for line in lines)])


def message_lines(arrows: Sequence[Arrow]) -> Iterator[DiagramLine]:
    """Yield one line per broadcast, and one more for each late arrival."""

    def broadcast_key(arrow: Arrow) -> tuple[float, str, str]:
        return arrow.sent_ms, arrow.message.sender, arrow.text

    for (sent_ms, sender, text), group in groupby(sorted(arrows, key=broadcast_key), broadcast_key):
        heads = {}
        times = 1
        for arrow in group:
            recipient = arrow.message.recipient
            is_late = arrow.ended_ms - sent_ms > LATE_MS and not arrow.is_lost
            heads[recipient] = "✗" if arrow.is_lost else "…" if is_late else "▶"
            times = max(times, arrow.times)
            if is_late and arrow.ended_ms < inf:
                late = f"{text}, {arrow.ended_ms - sent_ms:.0f} ms late"
                yield DiagramLine(arrow.ended_ms, late, sender, {recipient: "▶"})
        yield DiagramLine(
            sent_ms, f"{text}{f', {times} times' if times > 1 else ''}", sender, heads
        )


def other_lines(timeline: Timeline) -> Iterator[DiagramLine]:
    """Yield the lines for annotations and client operations."""
    for annotation in timeline.notes:
        yield DiagramLine(annotation.at_ms, f"{annotation.node_id} {annotation.text}".strip())
    for operation in timeline.operations:
        description = f"{operation.client}: {operation.key} {describe_request(operation)}"
        if operation.ended <= timeline.ended_ms:
            since = f"(sent at {operation.began:.1f})"
            yield DiagramLine(
                operation.ended, f"{description} → {describe_result(operation)} {since}"
            )
        else:
            yield DiagramLine(max(operation.began, timeline.began_ms), f"{description} …")


def render_line(line: DiagramLine, nodes: Sequence[str], timeline: Timeline) -> str:
    """Render one line."""
    cells = list(" " * COLUMN_WIDTH * len(nodes))
    columns = {node_id: COLUMN_WIDTH * number for number, node_id in enumerate(nodes)}
    for node_id, column in columns.items():
        cells[column] = LANES[timeline.state_of(node_id, line.at_ms)]
    if line.sender:
        _draw_message(
            cells, columns[line.sender], {columns[i]: head for i, head in line.heads.items()}
        )
    return f"{line.at_ms:9.1f}  {''.join(cells)}{shorten(line.text)}".rstrip()


def _draw_message(cells: list[str], start: int, heads: dict[int, str]) -> None:
    """Draw a line from the sender's column, with an arrow head at each recipient."""
    for column, head in heads.items():
        step = 1 if column > start else -1
        for cell in range(start + step, column, step):
            if cells[cell] == " ":
                cells[cell] = "─"
        cells[column - step] = head if step > 0 or head != "▶" else "◀"
    cells[start] = "●"
