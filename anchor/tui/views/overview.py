"""Draws the cluster screen: the health banner, the member table and the panels below them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.system.units import format_short_duration, format_short_latency, format_short_size
from anchor.tui.model.cluster import MemberState
from anchor.tui.views.health_banner import ROWS, draw_banner
from anchor.tui.views.overview_panels import panels_for
from anchor.tui.widgets.canvas import UNKNOWN, Style, clip, format_count, or_unknown
from anchor.tui.widgets.charts import HEADROOM, sparkline
from anchor.tui.widgets.table import Column, draw_table

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.system.quorum import WitnessStatus
    from anchor.tui.model.cluster import Cluster, Member
    from anchor.tui.model.status import Peer
    from anchor.tui.model.view_model import ViewModel
    from anchor.tui.widgets.canvas import Canvas
    from anchor.tui.widgets.table import Text

SPACED_MIN_HEIGHT = 14
"""From this height on, sections are separated by blank rows."""

GAP = 2
SPARKLINE_MIN_WIDTH = 90
"""From this width on, space is always reserved for each member's write sparkline."""

MIN_SPARK_CELLS, MAX_SPARK_CELLS = 8, 60
SPARK_SECONDS = 5  # per cell

NOW_MS = 500

STATE_CELLS = 10
"""Wide enough for most states, so that columns do not move when a node fails."""

GLYPHS = {
    MemberState.UP: ("●", Style.GOOD),
    MemberState.UNSEEN: ("◐", Style.GOOD),
    MemberState.CAMPAIGNS: ("◐", Style.WARN),
    MemberState.CATCHING_UP: ("◐", Style.WARN),
    MemberState.JOINING: ("◐", Style.WARN),
    MemberState.DISK_FULL: ("◐", Style.BAD),
    MemberState.OVER_QUOTA: ("◐", Style.WARN),
    MemberState.REMOVED: ("○", Style.FAINT),
    MemberState.DOWN: ("○", Style.BAD),
}


def first_member_row(height: int) -> int:
    """Return the row of the first member on a canvas of this height."""
    return ROWS + 1 + int(height >= SPACED_MIN_HEIGHT)


def draw_cluster(canvas: Canvas, model: ViewModel, selected: str) -> None:
    """Draw the screen, omitting the least important parts if they do not fit."""
    gap = int(canvas.height >= SPACED_MIN_HEIGHT)
    draw_banner(canvas.part(0, 0, canvas.width, ROWS), model)
    members = model.cluster.members
    if not members:
        return
    y = first_member_row(canvas.height) - 1
    draw_members(canvas.part(0, y, canvas.width, len(members) + 1), model, selected)
    y += len(members) + 1
    if model.cluster.witness is not None:
        _draw_witness(canvas.part(0, y, canvas.width, 1), model.cluster)
        y += 1
    for panel in panels_for(model, canvas.width, canvas.height - y, gap):
        panel.draw(canvas.part(0, y + gap, canvas.width, panel.rows), model)
        y += gap + panel.rows


def draw_members(canvas: Canvas, model: ViewModel, selected: str) -> None:
    """Draw the member table with the selected member highlighted."""
    members = model.cluster.members
    reserved = GAP + MIN_SPARK_CELLS if canvas.width >= SPARKLINE_MIN_WIDTH else 0
    table = canvas.part(0, 0, canvas.width - reserved, canvas.height)
    x = draw_table(table, _columns(members)) + GAP
    cells = min(MAX_SPARK_CELLS, canvas.width - x)
    if cells >= MIN_SPARK_CELLS:
        canvas.put(x, 0, "WRITES", Style.FAINT)
        for y, spark in enumerate(_sparks(model, cells), 1):
            canvas.put(x, y, spark, Style.ACCENT)
    for y, member in enumerate(members, 1):
        if member.id == selected:
            canvas.mark(0, y, canvas.width)


def _draw_witness(canvas: Canvas, cluster: Cluster) -> None:
    """Draw the witness as a row that starts like a member's."""
    witness = cluster.witness
    assert witness is not None  # noqa: S101 - the caller checks it
    if not any(member.status_is_fresh for member in cluster.members):
        glyph, state, style = "○", UNKNOWN, Style.FAINT
    elif witness.problem:
        glyph, state, style = "○", witness_state(witness), Style.WARN
    else:
        glyph, state, style = "●", witness_state(witness), Style.GOOD
    x = canvas.put(len(str(len(cluster.members))) + 1, 0, glyph, style)
    x = canvas.put(x + 1, 0, "witness")
    x = canvas.put(x + GAP, 0, state, Style.FAINT if style is Style.GOOD else style) + GAP
    detail = witness.error if style is Style.WARN and witness.error else witness.location
    canvas.put(x, 0, clip(detail, canvas.width - x), Style.FAINT)


def witness_state(witness: WitnessStatus) -> str:
    """Return the state of the witness in a few words."""
    return witness.state.replace("_", " ") + ("" if witness.matters else ", no vote")


def _columns(members: Sequence[Member]) -> list[Column]:
    def texts(cell: Callable[[Member], str]) -> list[Text]:
        return [
            (cell(member), Style.PLAIN if member.status_is_fresh else Style.FAINT)
            for member in members
        ]

    states = [state_text(member) for member in members]

    def index(name: str) -> list[Text]:
        return texts(lambda member: format_count(getattr(member.status, name, None)))

    # A gap of one suffices next to a column that is usually wider than its content.
    return [
        Column(
            "", [(str(number), Style.FAINT) for number in range(1, len(members) + 1)], 97, gap=1
        ),
        Column("", [GLYPHS[member.state] for member in members], 98, gap=1),
        Column("NODE", texts(lambda member: member.id), 99, align_right=False, max_width=16),
        Column("ROLE", [role_text(member) for member in members], 95, align_right=False),
        Column("STATE", states, 96, align_right=False, min_width=STATE_CELLS, gap=1),
        Column("TERM", index("term"), 50),
        Column("COMMIT", index("commit_index"), 70),
        Column("APPLIED", index("applied_index"), 25, gap=1),
        Column("LAG", texts(lambda member: format_count(member.lag)), 80, min_width=5, gap=1),
        Column("SEEN", texts(_last_contact_cell), 60, min_width=5),
        Column("RTT", texts(_round_trip_cell), 55, min_width=6, gap=1),
        Column("DISK", texts(_disk), 45, min_width=8),
        Column("VERSION", texts(lambda member: member.status.version if member.status else ""), 20),
    ]


def role_text(member: Member) -> Text:
    """Return a member's role and its style."""
    if member.role == "leader":
        return "leader", Style.STRONG
    return member.role.replace("_", "-") or UNKNOWN, Style.PLAIN if member.is_up else Style.FAINT


def state_text(member: Member) -> Text:
    """Return a member's state and its style."""
    style = GLYPHS[member.state][1]
    if member.state is MemberState.UP:
        return member.state.value, Style.FAINT
    if member.state is MemberState.DOWN:
        return f"down {or_unknown(format_short_duration, member.unreachable_seconds)}", style
    return member.state.value, style


def _last_contact_cell(member: Member) -> str:
    return last_contact(member.peer) if member.is_up else UNKNOWN


def _round_trip_cell(member: Member) -> str:
    return round_trip(member.peer) if member.is_up else UNKNOWN


def last_contact(peer: Peer | None) -> str:
    """Format the time since the last message from a peer; within a heartbeat it is "now"."""
    contact_ms = peer.last_contact_ms if peer else None
    return (
        "now"
        if contact_ms is not None and contact_ms < NOW_MS
        else or_unknown(format_short_latency, contact_ms)
    )


def round_trip(peer: Peer | None) -> str:
    """Format the round-trip time to a peer."""
    trip_ms = peer.round_trip_ms if peer else None
    if trip_ms is None or trip_ms >= 100:
        return or_unknown(format_short_latency, trip_ms)
    return f"{trip_ms:.{1 if trip_ms < 0.95 else 0}f} ms"  # more digits would flicker


def _disk(member: Member) -> str:
    return or_unknown(
        format_short_size, member.status.disk.directory_bytes if member.status else None
    )


def _sparks(model: ViewModel, cells: int) -> list[str]:
    """Return a sparkline of each member's writes, all on the same scale."""
    write_stats = [model.rates.writes.get(member.id) for member in model.cluster.members]
    rates = [
        stats.rates.columns(model.now, cells, SPARK_SECONDS) if stats else [None] * cells
        for stats in write_stats
    ]
    highest = max((value for row in rates for value in row if value is not None), default=0.0)
    return [sparkline(row, highest * HEADROOM) for row in rates]
