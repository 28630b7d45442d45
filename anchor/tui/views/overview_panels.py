"""The panels below the member table: replication, request rates and events."""

from __future__ import annotations

from dataclasses import dataclass
from statistics import median
from typing import TYPE_CHECKING

from anchor.system.units import format_short_latency
from anchor.tui.canvas import UNKNOWN, Style, clip, format_count, or_unknown
from anchor.tui.model.rates import p99_columns, rate_columns, total_of
from anchor.tui.views.events import draw_events, without_duplicates
from anchor.tui.widgets import HEADROOM, bar, chart, sparkline

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from anchor.tui.canvas import Canvas
    from anchor.tui.model.cluster import Member, ViewModel
    from anchor.tui.model.rates import ClusterRates, RequestStats

BAR_ENTRIES = 1000
"""Replication bars cover at least this many entries at the end of the log."""

IN_FLIGHT_ENTRIES = 10
"""A smaller lag is shown as none, because some entries are always in flight."""

TWO_COLUMN_WIDTH = 76
"""From this width on, panels have two columns."""

GUTTER = 4
LAG_CELLS = 9
LATENCIES_CELLS = 44
"""From this width on, a chart's heading also shows the median latency."""

EVENT_ROWS_ENOUGH = 10  # further rows are shared with the charts
MAX_TRAFFIC_ROWS = 4
LATEST_CONSIDERED = 200  # events examined before duplicates are dropped
MIN_EVENT_ROWS = 3


@dataclass(frozen=True, slots=True)
class Panel:
    """A drawing function and its height in rows."""

    draw: Callable[[Canvas, ViewModel], None]
    rows: int


def panels_for(model: ViewModel, width: int, rows: int, gap: int) -> list[Panel]:
    """Choose the panels that fit into ``rows``, with ``gap`` blank rows before each.

    Request rates have priority, then events, then replication. Spare rows enlarge the panels.
    """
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
    return [Panel(draws[name], height) for name, height in heights.items() if height]


def halves(canvas: Canvas) -> tuple[Canvas, Canvas]:
    """Split a canvas into two columns with a gutter between them."""
    half = (canvas.width - GUTTER) // 2
    return (
        canvas.part(0, 0, half, canvas.height),
        canvas.part(canvas.width - half, 0, half, canvas.height),
    )


# --------------------------------------------------------------------- replication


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


# --------------------------------------------------------------------- traffic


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


# --------------------------------------------------------------------- events


def draw_latest(canvas: Canvas, model: ViewModel) -> None:
    """Draw the latest events, newest at the bottom."""
    canvas.put(0, 0, "EVENTS", Style.FAINT)
    rows = canvas.height - 1
    events = without_duplicates(model.events[-LATEST_CONSIDERED:])
    below = canvas.part(0, 1, canvas.width, rows)
    draw_events(below, events[-rows:], model.clock.tzinfo)
