"""Draws the cluster screen: the health banner, the member table and the panels below them.

The panels show replication, request rates and events.
"""

from __future__ import annotations

from statistics import median
from typing import TYPE_CHECKING, Literal

from anchor.conventions.units import format_short_duration, format_short_latency, format_short_size
from anchor.tui.canvas import Style
from anchor.tui.model.cluster import Cluster, MemberState
from anchor.tui.model.rates import p99_columns, rate_columns, total_of
from anchor.tui.text import UNKNOWN, clip, format_count, or_unknown
from anchor.tui.views.events import draw_rows, event_rows, without_duplicates
from anchor.tui.views.health_banner import ROWS, draw_banner
from anchor.tui.widgets import (
    HEADROOM,
    TWO_COLUMN_WIDTH,
    Column,
    bar,
    chart,
    draw_table,
    halves,
    sparkline,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from anchor.conventions.quorum import WitnessStatus
    from anchor.documents.status import Peer
    from anchor.tui.canvas import Canvas
    from anchor.tui.model.cluster import Member
    from anchor.tui.model.rates import ClusterRates, RequestStats
    from anchor.tui.model.view_model import ViewModel
    from anchor.tui.widgets import Text

APPLICATIONS_ROW = ROWS
"""The row below the banner, which ``applications.py`` draws."""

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
    MemberState.STALLED: ("◐", Style.WARN),
    MemberState.OVER_QUOTA: ("◐", Style.WARN),
    MemberState.REMOVED: ("○", Style.FAINT),
    MemberState.DOWN: ("○", Style.BAD),
}


def first_member_row(height: int) -> int:
    """Return the row of the first member on a canvas of this height."""
    return APPLICATIONS_ROW + 2 + int(height >= SPACED_MIN_HEIGHT)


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
        _draw_witness(canvas.part(0, y, canvas.width, 1), model.cluster, model.cluster.witness)
        y += 1
    draw_panels(canvas, model, y, gap)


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


def _draw_witness(canvas: Canvas, cluster: Cluster, witness: WitnessStatus) -> None:
    """Draw the witness as a row that starts like a member's."""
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

    def index(name: Literal["term", "commit_index", "applied_index"]) -> list[Text]:
        return texts(lambda member: format_count(member.status[name] if member.status else None))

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
        Column(
            "VERSION", texts(lambda member: member.status["version"] if member.status else ""), 20
        ),
    ]


def role_text(member: Member) -> Text:
    """Return a member's role and its style."""
    if member.role == "leader":
        return "leader", Style.STRONG
    if member.state is MemberState.DOWN and member.is_voter:  # Its peers call it a follower.
        return UNKNOWN, Style.FAINT
    return member.role.replace("_", "-") or UNKNOWN, Style.PLAIN if member.is_up else Style.FAINT


def state_text(member: Member) -> Text:
    """Return a member's state and its style."""
    style = GLYPHS[member.state][1]
    if member.state is MemberState.UP:
        return member.state.value, Style.FAINT
    if member.state is MemberState.DOWN and member.unreachable_seconds is not None:
        return f"down {format_short_duration(member.unreachable_seconds)}", style
    return member.state.value, style


def _last_contact_cell(member: Member) -> str:
    return last_contact(member.peer) if member.is_up else UNKNOWN


def _round_trip_cell(member: Member) -> str:
    return round_trip(member.peer) if member.is_up else UNKNOWN


def last_contact(peer: Peer | None) -> str:
    """Format the time since the last message from a peer; within a heartbeat it is "now"."""
    contact_ms = peer["last_contact_ms"] if peer else None
    return (
        "now"
        if contact_ms is not None and contact_ms < NOW_MS
        else or_unknown(format_short_latency, contact_ms)
    )


def round_trip(peer: Peer | None) -> str:
    """Format the round-trip time to a peer."""
    trip_ms = peer["round_trip_ms"] if peer else None
    if trip_ms is None or trip_ms >= 100:
        return or_unknown(format_short_latency, trip_ms)
    return f"{trip_ms:.{1 if trip_ms < 0.95 else 0}f} ms"  # more digits would flicker


def _disk(member: Member) -> str:
    return or_unknown(
        format_short_size, member.status["disk"]["directory_bytes"] if member.status else None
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


BAR_ENTRIES = 1000
"""Replication bars cover at least this many entries at the end of the log."""

IN_FLIGHT_ENTRIES = 10
"""A smaller lag is shown as none, because some entries are always in flight."""

LAG_CELLS = 9
LATENCIES_CELLS = 44
"""From this width on, a chart's heading also shows the median latency."""

EVENT_ROWS_ENOUGH = 10  # further rows are shared with the charts
MAX_TRAFFIC_ROWS = 4
LATEST_CONSIDERED = 200  # events examined before duplicates are dropped
MIN_EVENT_ROWS = 3


def draw_panels(canvas: Canvas, model: ViewModel, y: int, gap: int) -> None:
    """Draw the panels that fit from row ``y`` on, with ``gap`` blank rows before each.

    Request rates have priority, then events, then replication. Spare rows enlarge the panels.
    """
    width, rows = canvas.width, canvas.height - y
    followers = len(model.cluster.replicas) - 1
    replication = 1 + (-(-followers // 2) if width >= TWO_COLUMN_WIDTH else followers)
    heights = {"replication": 0, "traffic": 0, "events": 0}
    for name, wanted in (
        ("traffic", 2), ("events", 1 + MIN_EVENT_ROWS), ("replication", replication),
    ):  # fmt: skip
        if followers > 0 or name != "replication":
            if rows < gap + wanted:
                break
            heights[name] = wanted
            rows -= gap + wanted
    if heights["traffic"] and width >= TWO_COLUMN_WIDTH:
        extra = min(rows, MAX_TRAFFIC_ROWS - heights["traffic"])
        extra += max(0, rows - extra - EVENT_ROWS_ENOUGH) // 2
        heights["traffic"] += extra
        rows -= extra
    if heights["events"]:
        heights["events"] += rows
    draws = {"replication": draw_replication, "traffic": draw_traffic, "events": draw_latest}
    for name, height in heights.items():
        if height:
            draws[name](canvas.part(0, y + gap, width, height), model)
            y += gap + height


def draw_replication(canvas: Canvas, model: ViewModel) -> None:
    """Draw a bar for each follower that shows how much of the leader's recent log it has."""
    if model.cluster.leader_id is None:
        canvas.put(0, 0, "REPLICATION  waits for a leader", Style.FAINT)
        return
    others = [member for member in model.cluster.replicas if member.id != model.cluster.leader_id]
    max_lag = max((member.lag or 0 for member in others), default=0)
    entries = BAR_ENTRIES
    while entries < max_lag:
        entries *= 10
    x = canvas.put(0, 0, "REPLICATION", Style.FAINT)
    canvas.put(x + 2, 0, f"last {format_count(entries)} entries", Style.FAINT)
    columns = halves(canvas) if canvas.width >= TWO_COLUMN_WIDTH else (canvas,)
    name_cells = min(16, max((len(member.id) for member in others), default=0))
    for index, member in enumerate(others):
        column, y = columns[index % len(columns)], 1 + index // len(columns)
        _draw_bar(column.part(0, y, column.width, 1), member, name_cells, entries)


def _draw_bar(canvas: Canvas, member: Member, name_cells: int, entries: int) -> None:
    canvas.put(0, 0, clip(member.id, name_cells), Style.PLAIN if member.is_up else Style.FAINT)
    left = name_cells + 2
    width = canvas.width - left - LAG_CELLS - 1
    if member.lag is None:
        canvas.put(left, 0, bar(0, width)[1], Style.FAINT)
        canvas.put_right(canvas.width, 0, UNKNOWN, Style.FAINT)
        return
    lag = member.lag if member.lag >= IN_FLIGHT_ENTRIES else 0
    filled, missing = bar(1 - lag / entries, width)
    x = canvas.put(left, 0, filled, Style.ACCENT if member.is_up else Style.FAINT)
    canvas.put(x, 0, missing, Style.FAINT)
    text = f"-{format_count(lag)}" if lag else "in sync" if member.is_up else "down"
    canvas.put_right(canvas.width, 0, text, Style.PLAIN if lag else Style.FAINT)


def draw_traffic(canvas: Canvas, model: ViewModel) -> None:
    """Draw the request rates of the whole cluster."""
    draw_rates(canvas, model.rates, model.now)


def draw_rates(canvas: Canvas, traffic: ClusterRates, now: float) -> None:
    """Draw writes and reads as two charts, or as one row each on a narrow canvas."""
    kinds = (("WRITES", traffic.writes), ("READS", traffic.reads))
    if canvas.width >= TWO_COLUMN_WIDTH:
        for half, (name, stats) in zip(halves(canvas), kinds, strict=True):
            _draw_chart(half, name, stats, now)
        return
    for y, (name, stats) in enumerate(kinds):
        rate = f"{format_count(total_of(stats).rate)}/s"
        x = canvas.put(0, y, f"{name:<6}", Style.FAINT)
        x = max(canvas.put(x + 1, y, f"{rate:>9}") + 2, 18)
        values = rate_columns(stats, now, canvas.width - x)
        canvas.put(x, y, sparkline(values), Style.ACCENT)


def _draw_chart(canvas: Canvas, name: str, stats: Mapping[str, RequestStats], now: float) -> None:
    total = total_of(stats)
    x = canvas.put(0, 0, name, Style.FAINT)
    rate = UNKNOWN if total.rate is None else f"{format_count(total.rate)}/s"
    canvas.put(x + 2, 0, rate, Style.STRONG)
    x = canvas.put_right(canvas.width, 0, or_unknown(format_short_latency, total.p99_ms))
    x = canvas.put_right(x - 1, 0, "p99", Style.FAINT)
    if canvas.width >= LATENCIES_CELLS:
        x = canvas.put_right(x - 2, 0, or_unknown(format_short_latency, total.p50_ms))
        canvas.put_right(x - 1, 0, "p50", Style.FAINT)
    rows = canvas.height - 1
    has_p99_row = rows >= MAX_TRAFFIC_ROWS - 1
    rates = chart(rate_columns(stats, now, canvas.width), rows - has_p99_row)
    for y, row in enumerate(rates, 1):
        canvas.put(0, y, row, Style.ACCENT)
    if has_p99_row:
        canvas.put(0, rows, "p99", Style.FAINT)
        values = p99_columns(stats, now, canvas.width - 4)
        # Scale so that typical values stay low and spikes stand out.
        typical = median([value for value in values if value is not None] or [0.0])
        highest = max([3 * typical, *(value for value in values if value is not None)])
        canvas.put(4, rows, sparkline(values, highest * HEADROOM), Style.FAINT)


def draw_latest(canvas: Canvas, model: ViewModel) -> None:
    """Draw the latest events, newest at the bottom."""
    canvas.put(0, 0, "EVENTS", Style.FAINT)
    rows = canvas.height - 1
    events = without_duplicates(model.events[-LATEST_CONSIDERED:])
    below = canvas.part(0, 1, canvas.width, rows)
    draw_rows(below, event_rows(events[-rows:], below.width, model.clock.tzinfo)[-rows:])
