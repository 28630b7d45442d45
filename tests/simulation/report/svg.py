"""Renders the last events of a run as a space-time diagram in SVG, for light and dark themes.

Time runs downwards and is not to scale: each event has its own row so that labels do not overlap,
and long gaps are only slightly taller. Each lane is a node. The bars beside the lanes are client
requests.
"""

from __future__ import annotations

from collections.abc import Iterator
from html import escape
from math import inf
from typing import NamedTuple

from anchor.raft import (
    AppendEntries,
    AppendEntriesResponse,
    InstallSnapshot,
    InstallSnapshotResponse,
    Message,
    RequestVote,
    RequestVoteResponse,
    TimeoutNow,
)
from tests.simulation.report.labels import shorten
from tests.simulation.report.svg_layout import (
    CHARACTER_WIDTH,
    ROW,
    TOP,
    Labels,
    Rows,
    end_of,
    instants_of,
)
from tests.simulation.report.timeline import Annotation, Arrow, NodeState, Timeline
from tests.simulation.world.trace import EventKind
from tests.support.linearizability.report.labels import describe_request, describe_result

# All in pixels.
MARGIN = 80  # for the time labels
LANE = 180  # distance between nodes
CLIENT = 12  # distance between clients
TEXT = 480  # for the client operations' text

TERM_COLOURS = 6

STYLE = """
:root {
  color-scheme: light dark;
  --paper: #fbfaf7; --ink: #1c2333; --quiet: #767e94; --line: #d9d7cf; --bar: #c3cbdd;
  --append: #2f62c9; --answer: #8b9ac0; --ballot: #8a3fbf; --snapshot: #0f8a7c; --wrong: #d1401a;
  --term0: #4c7be0; --term1: #d9822b; --term2: #2f9e66; --term3: #b455c4; --term4: #c2556b;
  --term5: #7d8f2a;
}
@media (prefers-color-scheme: dark) {
  :root {
    --paper: #12151d; --ink: #e7eaf3; --quiet: #8d96ad; --line: #303647; --bar: #47526e;
    --append: #7fa6ff; --answer: #6a789c; --ballot: #cf96f5; --snapshot: #4fd0bf;
    --wrong: #ff8660; --term0: #5f8df0; --term1: #e39a4b; --term2: #46b87d; --term3: #c674d6;
    --term4: #d97085; --term5: #9cb044;
  }
}
.paper { fill: var(--paper); }
text {
  font: 11px ui-monospace, Menlo, Consolas, monospace; fill: var(--ink);
  dominant-baseline: central;
}
.title { font-size: 14px; font-weight: 600; }
.name { font-size: 13px; font-weight: 600; text-anchor: middle; }
.time { fill: var(--quiet); text-anchor: end; }
.quiet { fill: var(--quiet); }
.grid { stroke: var(--line); stroke-dasharray: 1 5; }
.message line { stroke-width: 1.4; }
.message path { fill: none; stroke-width: 1.4; }
.append { stroke: var(--append); } .answer { stroke: var(--answer); }
.ballot { stroke: var(--ballot); } .snapshot { stroke: var(--snapshot); }
.lost { stroke-dasharray: 4 3; }
.message .cross { stroke: var(--wrong); stroke-width: 2; }
.label { text-anchor: middle; }
.life { fill: var(--wrong); font-weight: 600; }
.role { font-weight: 600; }
.fault { fill: var(--wrong); }
.client { stroke: var(--bar); stroke-width: 5; stroke-linecap: round; }
.client.wrong { stroke: var(--wrong); }
text.wrong { fill: var(--wrong); font-weight: 600; }
.down { stroke: var(--line); stroke-width: 1; stroke-dasharray: 2 4; }
.paused { stroke: var(--line); stroke-width: 9; stroke-dasharray: 2 3; }
.follower { stroke-width: 2.5; opacity: .55; }
.candidate { stroke-width: 5; stroke-dasharray: 5 3; }
.leader { stroke-width: 11; opacity: .85; }
""" + "".join(
    f".term{number} {{ stroke: var(--term{number}); }}\n" for number in range(TERM_COLOURS)
)


class Drawing(NamedTuple):
    """The layout that all parts of a drawing share."""

    timeline: Timeline
    rows: Rows
    lanes: dict[str, float]  # by node
    clients: dict[str, float]  # by name


def render_svg(timeline: Timeline, title: str) -> str:
    """Render a timeline as an SVG document."""
    lanes = {node_id: MARGIN + LANE * (n + 0.5) for n, node_id in enumerate(timeline.periods)}
    clients_x = MARGIN + LANE * (len(lanes) - 0.15)
    names = dict.fromkeys(operation.client for operation in timeline.operations)
    clients = {name: clients_x + CLIENT * number for number, name in enumerate(names)}
    rows = Rows(instants_of(timeline))
    drawing, labels = Drawing(timeline, rows, lanes, clients), Labels()
    width, height = clients_x + CLIENT * len(clients) + TEXT, rows.bottom + ROW
    size = f'width="{width:.0f}" height="{height:.0f}"'
    return "\n".join(
        [
            f'<svg xmlns="http://www.w3.org/2000/svg" role="img" {size}>',
            f"<title>{escape(title)}</title><style>{STYLE}</style>",
            f'<rect class="paper" {size}/>',
            f'<text class="title" x="{ROW}" y="{ROW + 6}">{escape(title)}</text>',
            *draw_times(drawing, width),
            *draw_lanes(drawing),
            *draw_clients(drawing),
            *(draw_message(drawing, arrow) for arrow in timeline.arrows),
            *(draw_message_label(drawing, arrow, labels) for arrow in timeline.arrows),
            *(draw_annotation(drawing, annotation) for annotation in timeline.notes),
            draw_side_text(drawing, rows.bottom, timeline.violation, "wrong"),
            "</svg>\n",
        ]
    )


def draw_times(drawing: Drawing, width: float) -> Iterator[str]:
    """Draw the time labels and grid lines."""
    for at_ms, y in drawing.rows.times():
        yield f'<text class="time" x="{MARGIN - 12}" y="{y:.1f}">{at_ms:.1f} ms</text>'
        yield f'<line class="grid" x1="{MARGIN}" x2="{width}" y1="{y:.1f}" y2="{y:.1f}"/>'


def draw_lanes(drawing: Drawing) -> Iterator[str]:
    """Draw each node's state over time."""
    timeline, rows = drawing.timeline, drawing.rows
    for node_id, x in drawing.lanes.items():
        yield f'<text class="name" x="{x}" y="{TOP - 28}">{escape(node_id)}</text>'
        periods = timeline.periods[node_id]
        initial = [each for each in periods if each.began_ms <= timeline.began_ms][-1:]
        for state, term in ((each.state, each.term) for each in initial):
            yield f'<text class="label quiet" x="{x}" y="{TOP - 12}">{state.value}, {term}</text>'
        ends = [each.began_ms for each in periods[1:]] + [inf]
        for period, ended_ms in zip(periods, ends, strict=True):
            if ended_ms <= timeline.began_ms or period.began_ms > timeline.ended_ms:
                continue
            top, bottom = rows.y_at(period.began_ms), min(rows.y_at(ended_ms), rows.bottom)
            css_class = period.state.value
            if period.state not in {NodeState.DOWN, NodeState.PAUSED}:
                css_class += f" term{period.term % TERM_COLOURS}"
            yield (
                f'<line class="{css_class}" x1="{x}" x2="{x}" y1="{top:.1f}" y2="{bottom:.1f}">'
                f"<title>{node_id}: {period.state.value} in term {period.term}</title></line>"
            )


# --------------------------------------------------------------------- messages

_KINDS: dict[type[Message], str] = {
    AppendEntries: "append",
    AppendEntriesResponse: "answer",
    RequestVote: "ballot",
    RequestVoteResponse: "ballot",
    TimeoutNow: "ballot",
    InstallSnapshot: "snapshot",
    InstallSnapshotResponse: "snapshot",
}
_RESPONSES = (AppendEntriesResponse, RequestVoteResponse, InstallSnapshotResponse)


def draw_message(drawing: Drawing, arrow: Arrow) -> str:
    """Draw an arrow between two lanes. A lost message ends early, at a cross."""
    (x1, y1), (x2, y2) = endpoints_of(drawing, arrow)
    css_class = _KINDS[type(arrow.message)]
    if arrow.is_lost:
        end = f'<path class="cross" d="M{x2 - 4:.1f} {y2 - 4:.1f}l8 8m0 -8l-8 8"/>'
        css_class += " lost"
    else:
        back = -7 if x2 > x1 else 7
        head = f"M{x2 + back:.1f} {y2 - 4:.1f}L{x2:.1f} {y2:.1f}l{back} 3"
        end = f'<path class="{css_class}" d="{head}"/>'
    line = f'x1="{x1:.1f}" y1="{y1:.1f}" x2="{x2:.1f}" y2="{y2:.1f}"'
    return f'<g class="message"><line class="{css_class}" {line}/>{end}</g>'


def endpoints_of(drawing: Drawing, arrow: Arrow) -> tuple[tuple[float, float], tuple[float, float]]:
    """Return the start and end points of an arrow."""
    message, rows = arrow.message, drawing.rows
    x1, x2 = drawing.lanes[message.sender], drawing.lanes[message.recipient]
    has_ended = arrow.ended_ms <= drawing.timeline.ended_ms
    y2 = rows.y_of(arrow.ended_ms, id(arrow)) if has_ended else rows.bottom
    if arrow.is_lost:
        x2 += 0.3 * LANE * (1 if x2 < x1 else -1)
    return (x1, rows.y_of(arrow.sent_ms, message.sender)), (x2, y2)


def draw_message_label(drawing: Drawing, arrow: Arrow, labels: Labels) -> str:
    """Label an arrow near the follower's lane, because the leader's lane is crowded."""
    (x1, y1), (x2, y2) = endpoints_of(drawing, arrow)
    lane = min(1.0, LANE / abs(x2 - x1))  # as a fraction of the arrow's length
    is_response = isinstance(arrow.message, _RESPONSES)
    fractions = (
        lane * position if is_response else 1 - lane * position for position in (0.5, 0.4, 0.6, 0.3)
    )
    text = f"{arrow.text}, {arrow.times} times" if arrow.times > 1 else arrow.text
    positions = ((x1 + fraction * (x2 - x1), y1 + fraction * (y2 - y1)) for fraction in fractions)
    return draw_label(text, *labels.choose_position(text, positions))


def draw_label(text: str, x: float, y: float, css_class: str = "") -> str:
    """Draw a centered label on an opaque background."""
    width = CHARACTER_WIDTH * len(text) + 4
    return (
        f'<rect class="paper" x="{x - width / 2:.1f}" y="{y - 6:.1f}" width="{width:.1f}" '
        'height="12"/>'
        f'<text class="label {css_class}" x="{x:.1f}" y="{y:.1f}">{escape(text)}</text>'
    )


# --------------------------------------------------------------------- other events


def draw_annotation(drawing: Drawing, annotation: Annotation) -> str:
    """Draw an annotation on its node's lane, or beside the lanes if it describes a fault."""
    y = drawing.rows.y_of(annotation.at_ms, id(annotation))
    if annotation.kind is EventKind.FAULT:
        prefix = f"{annotation.node_id}: " if annotation.node_id else ""
        return draw_side_text(drawing, y, prefix + annotation.text, "fault")
    x = drawing.lanes[annotation.node_id]
    return draw_label(annotation.text, x, y, annotation.kind.value)


def draw_side_text(drawing: Drawing, y: float, text: str, css_class: str = "") -> str:
    """Draw a line of text beside the lanes."""
    x = max([*drawing.lanes.values(), *drawing.clients.values()]) + 2 * CLIENT
    return f'<text class="{css_class}" x="{x:.1f}" y="{y:.1f}">{escape(shorten(text))}</text>'


def draw_clients(drawing: Drawing) -> Iterator[str]:
    """Draw each client operation as a bar with a description."""
    timeline, rows = drawing.timeline, drawing.rows
    for operation in timeline.operations:
        x, top = drawing.clients[operation.client], rows.y_at(operation.began)
        y = rows.y_of(end_of(operation, timeline), id(operation))
        highlight = "wrong" if operation in timeline.contradicting else ""
        response = describe_result(operation) if operation.ended <= timeline.ended_ms else "…"
        text = f"{operation.client}: {operation.key} {describe_request(operation)} → {response}"
        yield (
            f'<line class="client {highlight}" x1="{x}" x2="{x}" y1="{top:.1f}" y2="{y:.1f}"/>'
            f"{draw_side_text(drawing, y, text, highlight)}"
        )
