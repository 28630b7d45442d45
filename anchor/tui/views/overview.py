"""Draws the cluster screen: the health banner, the member table and the panels below them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.tui.model.cluster import State
from anchor.tui.views.health_banner import ROWS, draw_verdict
from anchor.tui.views.overview_panels import panels_for
from anchor.tui.widgets.canvas import Ink
from anchor.tui.widgets.charts import BELOW_ANOTHER, sparkline
from anchor.tui.widgets.table import Column, draw_table
from anchor.tui.widgets.text import UNKNOWN, count, milliseconds, size, span

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.tui.model.cluster import Member
    from anchor.tui.model.status import Peer
    from anchor.tui.model.view_model import Report
    from anchor.tui.widgets.canvas import Picture
    from anchor.tui.widgets.table import Text

AIRY_ROWS = 14
"""From this height on, sections are separated by blank rows."""

GAP = 2
ROOMY = 90
"""From this width on, space is always reserved for each member's write sparkline."""

SPARK_CELLS_MIN, SPARK_CELLS_MAX = 8, 60
SPARK_SECONDS = 5  # per cell

NOW_MS = 500

STATE_CELLS = 10
"""Wide enough for most states, so that columns do not move when a node fails."""

GLYPHS = {
    State.UP: ("●", Ink.GOOD),
    State.UNSEEN: ("◐", Ink.GOOD),
    State.CAMPAIGNS: ("◐", Ink.WARN),
    State.CATCHING_UP: ("◐", Ink.WARN),
    State.JOINING: ("◐", Ink.WARN),
    State.DISK_FULL: ("◐", Ink.BAD),
    State.OVER_QUOTA: ("◐", Ink.WARN),
    State.REMOVED: ("○", Ink.FAINT),
    State.DOWN: ("○", Ink.BAD),
}


def first_member_row(height: int) -> int:
    """Return the row of the first member on a canvas of this height."""
    return ROWS + 1 + int(height >= AIRY_ROWS)


def draw_cluster(picture: Picture, report: Report, selected: str) -> None:
    """Draw the screen, omitting the least important parts if they do not fit."""
    gap = int(picture.height >= AIRY_ROWS)
    draw_verdict(picture.part(0, 0, picture.width, ROWS), report)
    members = report.cluster.members
    if not members:
        return
    y = first_member_row(picture.height) - 1
    draw_members(picture.part(0, y, picture.width, len(members) + 1), report, selected)
    y += len(members) + 1
    for panel in panels_for(report, picture.width, picture.height - y, gap):
        panel.draw(picture.part(0, y + gap, picture.width, panel.rows), report)
        y += gap + panel.rows


def draw_members(picture: Picture, report: Report, selected: str) -> None:
    """Draw the member table with the selected member highlighted."""
    members = report.cluster.members
    reserved = GAP + SPARK_CELLS_MIN if picture.width >= ROOMY else 0
    table = picture.part(0, 0, picture.width - reserved, picture.height)
    x = draw_table(table, _columns(members)) + GAP
    cells = min(SPARK_CELLS_MAX, picture.width - x)
    if cells >= SPARK_CELLS_MIN:
        picture.put(x, 0, "WRITES", Ink.FAINT)
        for y, spark in enumerate(_sparks(report, cells), 1):
            picture.put(x, y, spark, Ink.ACCENT)
    for y, member in enumerate(members, 1):
        if member.id == selected:
            picture.mark(0, y, picture.width)


def _columns(members: Sequence[Member]) -> list[Column]:
    def texts(cell: Callable[[Member], str]) -> list[Text]:
        return [(cell(each), Ink.PLAIN if each.status_is_fresh else Ink.FAINT) for each in members]

    states = [state_text(each) for each in members]

    def index(name: str) -> list[Text]:
        return texts(lambda each: count(getattr(each.status, name, None)))

    # A gap of one suffices next to a column that is usually wider than its content.
    return [
        Column("", [(str(at), Ink.FAINT) for at in range(1, len(members) + 1)], 97, gap=1),
        Column("", [GLYPHS[each.state] for each in members], 98, gap=1),
        Column("NODE", texts(lambda each: each.id), 99, to_the_right=False, widest=16),
        Column("ROLE", [role_text(each) for each in members], 95, to_the_right=False),
        Column("STATE", states, 96, to_the_right=False, narrowest=STATE_CELLS, gap=1),
        Column("TERM", index("term"), 50),
        Column("COMMIT", index("commit_index"), 70),
        Column("APPLIED", index("applied_index"), 25, gap=1),
        Column("LAG", texts(lambda each: count(each.lag)), 80, narrowest=5, gap=1),
        Column("SEEN", texts(_heard), 60, narrowest=5),
        Column("RTT", texts(_trip), 55, narrowest=6, gap=1),
        Column("DISK", texts(_disk), 45, narrowest=8),
        Column("VERSION", texts(lambda each: each.status.version if each.status else ""), 20),
    ]


def role_text(member: Member) -> Text:
    """Return a member's role and its style."""
    if member.role == "leader":
        return "leader", Ink.STRONG
    return member.role.replace("_", "-") or UNKNOWN, Ink.PLAIN if member.is_up else Ink.FAINT


def state_text(member: Member) -> Text:
    """Return a member's state and its style."""
    ink = GLYPHS[member.state][1]
    if member.state is State.UP:
        return member.state.value, Ink.FAINT
    if member.state is State.DOWN:
        return f"down {span(member.silent_seconds)}", ink
    return member.state.value, ink


def _heard(member: Member) -> str:
    return last_contact(member.peer) if member.is_up else UNKNOWN


def _trip(member: Member) -> str:
    return round_trip(member.peer) if member.is_up else UNKNOWN


def last_contact(peer: Peer | None) -> str:
    """Format the time since the last message from a peer; within a heartbeat it is "now"."""
    heard_ms = peer.last_contact_ms if peer else None
    return "now" if heard_ms is not None and heard_ms < NOW_MS else milliseconds(heard_ms)


def round_trip(peer: Peer | None) -> str:
    """Format the round-trip time to a peer."""
    trip_ms = peer.round_trip_ms if peer else None
    if trip_ms is None or trip_ms >= 100:
        return milliseconds(trip_ms)
    return f"{trip_ms:.{1 if trip_ms < 0.95 else 0}f} ms"  # more digits would flicker


def _disk(member: Member) -> str:
    return size(member.status.disk.used_bytes if member.status else None)


def _sparks(report: Report, cells: int) -> list[str]:
    """Return a sparkline of each member's writes, all on the same scale."""
    flows = [report.traffic.writes.get(member.id) for member in report.cluster.members]
    rates = [
        flow.rates.columns(report.now, cells, SPARK_SECONDS) if flow else [None] * cells
        for flow in flows
    ]
    highest = max((value for row in rates for value in row if value is not None), default=0.0)
    return [sparkline(row, highest * BELOW_ANOTHER) for row in rates]
