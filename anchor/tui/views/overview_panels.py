"""The panels below the member table: replication, request rates and events."""

from __future__ import annotations

from statistics import median
from typing import TYPE_CHECKING

from anchor.frozen import frozen
from anchor.tui.model.rates import columns_of, slowness_of, total_of
from anchor.tui.views.event_list import draw_events, first_told
from anchor.tui.widgets.canvas import Ink
from anchor.tui.widgets.charts import BELOW_ANOTHER, bar, chart, sparkline
from anchor.tui.widgets.text import UNKNOWN, clip, count, milliseconds

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from anchor.tui.model.cluster import Member
    from anchor.tui.model.rates import Flow, Traffic
    from anchor.tui.model.view_model import Report
    from anchor.tui.widgets.canvas import Picture

BAR_ENTRIES = 1000
"""Replication bars cover at least this many entries at the end of the log."""

UNDER_WAY_ENTRIES = 10
"""A smaller lag is shown as none, because some entries are always in flight."""

ROOMY = 76
"""From this width on, panels have two columns."""

GUTTER = 4
LAG_CELLS = 9
LATENCIES_CELLS = 44
"""From this width on, a chart's heading also shows the median latency."""

EVENT_ROWS_ENOUGH = 10  # further rows are shared with the charts
TRAFFIC_ROWS_MAX = 4
LATEST_CONSIDERED = 200  # events examined before duplicates are dropped
EVENT_ROWS_MIN = 3


@frozen
class Panel:
    """A drawing function and its height in rows."""

    draw: Callable[[Picture, Report], None]
    rows: int


def panels_for(report: Report, width: int, rows: int, gap: int) -> list[Panel]:
    """Choose the panels that fit into ``rows``, with ``gap`` blank rows before each.

    Request rates have priority, then events, then replication. Spare rows enlarge the panels.
    """
    followers = len(report.cluster.replicas) - 1
    replication = 1 + (-(-followers // 2) if width >= ROOMY else followers)
    heights = {"replication": 0, "traffic": 0, "events": 0}
    for name, wanted in (
        ("traffic", 2), ("events", 1 + EVENT_ROWS_MIN), ("replication", replication),
    ):  # fmt: skip
        if followers > 0 or name != "replication":
            if rows < gap + wanted:
                break
            heights[name] = wanted
            rows -= gap + wanted
    if heights["traffic"] and width >= ROOMY:
        more = min(rows, TRAFFIC_ROWS_MAX - heights["traffic"])
        more += max(0, rows - more - EVENT_ROWS_ENOUGH) // 2
        heights["traffic"] += more
        rows -= more
    if heights["events"]:
        heights["events"] += rows
    draws = {"replication": draw_replication, "traffic": draw_traffic, "events": draw_latest}
    return [Panel(draws[name], height) for name, height in heights.items() if height]


def halves(picture: Picture) -> tuple[Picture, Picture]:
    """Split a canvas into two columns with a gutter between them."""
    half = (picture.width - GUTTER) // 2
    return (
        picture.part(0, 0, half, picture.height),
        picture.part(picture.width - half, 0, half, picture.height),
    )


# --------------------------------------------------------------------- replication


def draw_replication(picture: Picture, report: Report) -> None:
    """Draw a bar for each follower that shows how much of the leader's recent log it has."""
    if report.cluster.leader_id is None:
        picture.put(0, 0, "REPLICATION  waits for a leader", Ink.FAINT)
        return
    others = [each for each in report.cluster.replicas if each.id != report.cluster.leader_id]
    farthest = max((member.lag or 0 for member in others), default=0)
    entries = BAR_ENTRIES
    while entries < farthest:
        entries *= 10
    x = picture.put(0, 0, "REPLICATION", Ink.FAINT)
    picture.put(x + 2, 0, f"last {count(entries)} entries", Ink.FAINT)
    columns = halves(picture) if picture.width >= ROOMY else (picture,)
    name_cells = min(16, max((len(member.id) for member in others), default=0))
    for at, member in enumerate(others):
        column, y = columns[at % len(columns)], 1 + at // len(columns)
        _draw_bar(column.part(0, y, column.width, 1), member, name_cells, entries)


def _draw_bar(picture: Picture, member: Member, name_cells: int, entries: int) -> None:
    picture.put(0, 0, clip(member.id, name_cells), Ink.PLAIN if member.is_up else Ink.FAINT)
    left = name_cells + 2
    width = picture.width - left - LAG_CELLS - 1
    if member.lag is None:
        picture.put(left, 0, bar(0, width)[1], Ink.FAINT)
        picture.put_right(picture.width, 0, UNKNOWN, Ink.FAINT)
        return
    lag = member.lag if member.lag >= UNDER_WAY_ENTRIES else 0
    there, missing = bar(1 - lag / entries, width)
    x = picture.put(left, 0, there, Ink.ACCENT if member.is_up else Ink.FAINT)
    picture.put(x, 0, missing, Ink.FAINT)
    text = f"-{count(lag)}" if lag else "in sync" if member.is_up else "down"
    picture.put_right(picture.width, 0, text, Ink.PLAIN if lag else Ink.FAINT)


# --------------------------------------------------------------------- traffic


def draw_traffic(picture: Picture, report: Report) -> None:
    """Draw the request rates of the whole cluster."""
    draw_flows(picture, report.traffic, report.now)


def draw_flows(picture: Picture, traffic: Traffic, now: float) -> None:
    """Draw writes and reads as two charts, or as one row each on a narrow canvas."""
    flows = (("WRITES", traffic.writes), ("READS", traffic.reads))
    if picture.width >= ROOMY:
        for half, (name, flow) in zip(halves(picture), flows, strict=True):
            _draw_flow(half, name, flow, now)
        return
    for y, (name, flow) in enumerate(flows):
        rate = f"{count(total_of(flow).rate)}/s"
        x = picture.put(0, y, f"{name:<6}", Ink.FAINT)
        x = max(picture.put(x + 1, y, f"{rate:>9}") + 2, 18)
        values = columns_of(flow, now, picture.width - x)
        picture.put(x, y, sparkline(values), Ink.ACCENT)


def _draw_flow(picture: Picture, name: str, flows: Mapping[str, Flow], now: float) -> None:
    total = total_of(flows)
    x = picture.put(0, 0, name, Ink.FAINT)
    rate = UNKNOWN if total.rate is None else f"{count(total.rate)}/s"
    picture.put(x + 2, 0, rate, Ink.STRONG)
    x = picture.put_right(picture.width, 0, milliseconds(total.p99_ms))
    x = picture.put_right(x - 1, 0, "p99", Ink.FAINT)
    if picture.width >= LATENCIES_CELLS:
        x = picture.put_right(x - 2, 0, milliseconds(total.p50_ms))
        picture.put_right(x - 1, 0, "p50", Ink.FAINT)
    rows = picture.height - 1
    has_slowness = rows >= TRAFFIC_ROWS_MAX - 1
    rates = chart(columns_of(flows, now, picture.width), rows - has_slowness)
    for y, row in enumerate(rates, 1):
        picture.put(0, y, row, Ink.ACCENT)
    if has_slowness:
        picture.put(0, rows, "p99", Ink.FAINT)
        values = slowness_of(flows, now, picture.width - 4)
        # Scale so that typical values stay low and spikes stand out.
        usual = median([value for value in values if value is not None] or [0.0])
        highest = max([3 * usual, *(value for value in values if value is not None)])
        picture.put(4, rows, sparkline(values, highest * BELOW_ANOTHER), Ink.FAINT)


# --------------------------------------------------------------------- events


def draw_latest(picture: Picture, report: Report) -> None:
    """Draw the latest events, newest at the bottom."""
    picture.put(0, 0, "EVENTS", Ink.FAINT)
    rows = picture.height - 1
    telling = first_told(report.events[-LATEST_CONSIDERED:])
    below = picture.part(0, 1, picture.width, rows)
    draw_events(below, telling[-rows:], report.clock.tzinfo)
