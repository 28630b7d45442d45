"""Input handling for the cluster screen and the node screen.

The node screen is also drawn here: one member's log, machine, requests and view of its peers.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.conventions.quorum import parse_witness
from anchor.conventions.text import counted
from anchor.conventions.units import format_short_duration, format_short_size
from anchor.tui.canvas import Style
from anchor.tui.model.status import parse_time
from anchor.tui.text import UNKNOWN, clip, format_count, or_unknown, width_of
from anchor.tui.views.applications import ApplicationsLine
from anchor.tui.views.health_banner import NUMERAL_CELLS
from anchor.tui.views.overview import (
    APPLICATIONS_ROW,
    GLYPHS,
    draw_cluster,
    draw_rates,
    first_member_row,
    last_contact,
    role_text,
    round_trip,
    state_text,
    witness_state,
)
from anchor.tui.widgets import TWO_COLUMN_WIDTH, Column, draw_table, halves

if TYPE_CHECKING:
    import datetime as dt
    from collections.abc import Callable, Sequence

    from anchor.documents.status import Peer, Status
    from anchor.tui.canvas import Canvas
    from anchor.tui.model.cluster import Member
    from anchor.tui.model.view_model import ViewModel
    from anchor.tui.views.context import Hint, ViewContext
    from anchor.tui.widgets import Text


class ClusterView:
    """Shows all members, one of which is selected."""

    def __init__(self, context: ViewContext) -> None:
        self._context = context
        self._first_row = 0
        self.applications = ApplicationsLine(context)

    def draw(self, canvas: Canvas) -> None:
        self._first_row = first_member_row(canvas.height)
        draw_cluster(canvas, self._context.model, self._context.selected)
        if self._context.model.cluster.members:
            self.applications.draw(canvas.part(NUMERAL_CELLS, APPLICATIONS_ROW, canvas.width, 1))

    def press(self, key: str) -> bool:
        """Select a member, or open it."""
        ids = [member.id for member in self._context.model.cluster.members]
        if key == "enter" and ids:
            self._context.show("node")
            return True
        steps = {"j": 1, "down": 1, "k": -1, "up": -1, "g": -99, "home": -99, "G": 99, "end": 99}
        if key not in steps or not ids:
            return False
        index = ids.index(self._context.selected) + steps[key]
        self._context.select(ids[max(0, min(len(ids) - 1, index))])
        return True

    def click(self, x: int, y: int) -> None:
        """Open the clicked problem or the selected member, or select another member."""
        if y == APPLICATIONS_ROW:
            self.applications.click(x - NUMERAL_CELLS)
        members = self._context.model.cluster.members
        index = y - self._first_row
        if 0 <= index < len(members):
            if members[index].id == self._context.selected:
                self._context.show("node")
            self._context.select(members[index].id)

    def hints(self) -> list[Hint]:
        return [("↵", "open"), ("1-9", "node")]


class NodeView:
    """Shows the selected member."""

    def __init__(self, context: ViewContext) -> None:
        self._context = context

    def draw(self, canvas: Canvas) -> None:
        draw_node(canvas, self._context.model, self._context.selected)

    def press(self, key: str) -> bool:
        if key != "esc":
            return False
        self._context.show("cluster")
        return True

    def click(self, x: int, y: int) -> None:
        """Ignore clicks."""

    def hints(self) -> list[Hint]:
        return [("1-9", "node"), ("Tab", "next"), ("Esc", "back")]


Detail = tuple[str, str]

SPACED_MIN_HEIGHT = 16
LABEL_CELLS = 12
MAX_CHART_ROWS = 4


def draw_node(canvas: Canvas, model: ViewModel, member_id: str) -> None:
    """Draw everything known about a member, most important first."""
    member = model.cluster.member(member_id)
    if member is None:
        canvas.put(0, 0, "No member is known yet", Style.FAINT)
        return
    gap = int(canvas.height >= SPACED_MIN_HEIGHT)
    _draw_heading(canvas, member)
    y = 1 + gap
    status = member.status
    if status is None:
        canvas.put(0, y, f"It does not respond at {member.endpoint or 'any address'}", Style.FAINT)
        return
    y += _draw_details(canvas.part(0, y, canvas.width, canvas.height - y), status, model.clock)
    y += gap
    peer_rows = 1 + len(status["peers"])
    free_rows = canvas.height - y - peer_rows - gap
    if free_rows >= 2:
        rows = min(MAX_CHART_ROWS, free_rows)
        member_rates = model.rates.for_member(member_id)
        draw_rates(canvas.part(0, y, canvas.width, rows), member_rates, model.now)
        y += rows + gap
    _draw_peers(canvas.part(0, y, canvas.width, canvas.height - y), status)
    if member.unreachable_seconds is not None:
        canvas.part(0, 1, canvas.width, canvas.height).fade()


def _draw_heading(canvas: Canvas, member: Member) -> None:
    x = canvas.put(0, 0, *GLYPHS[member.state]) + 1
    x = canvas.put(x, 0, clip(member.id, 24), Style.STRONG) + 2
    x = canvas.put(x, 0, *role_text(member)) + 2
    x = canvas.put(x, 0, *state_text(member)) + 2
    if member.status is not None:
        addresses = f"clients {member.status['http_address']}  nodes {member.status['address']}"
        if x + width_of(addresses) <= canvas.width:
            canvas.put_right(canvas.width, 0, addresses, Style.FAINT)


def _draw_details(canvas: Canvas, status: Status, clock: dt.datetime) -> int:
    """Draw the details in one or two columns, and return the number of rows used."""
    groups = (("LOG", _log_details(status, clock)), ("MACHINE", _machine_details(status)))
    if canvas.width >= TWO_COLUMN_WIDTH:
        for column, (heading, details) in zip(halves(canvas), groups, strict=True):
            column.put(0, 0, heading, Style.FAINT)
            _draw_column(column.part(0, 1, column.width, column.height), details)
        return 1 + max(len(details) for _, details in groups)
    details = [detail for _, details in groups for detail in details]
    _draw_column(canvas, details)
    return len(details)


def _draw_column(canvas: Canvas, details: Sequence[Detail]) -> None:
    for y, (label, text) in enumerate(details):
        canvas.put(0, y, label, Style.FAINT)
        canvas.put(LABEL_CELLS, y, clip(text, canvas.width - LABEL_CELLS))


def _log_details(status: Status, clock: dt.datetime) -> list[Detail]:
    index, taken = status["snapshot_index"], parse_time(status["snapshot_time"] or "")
    witness = parse_witness(status.get("witness"))
    age = taken and format_short_duration((clock - taken).total_seconds())
    return [
        ("committed", format_count(status["commit_index"])),
        ("applied", format_count(status["applied_index"])),
        ("last entry", format_count(status["last_log_index"])),
        ("first entry", format_count(status["first_log_index"])),
        ("snapshot", f"up to {format_count(index)}" if index else "none"),
        ("taken", f"{age} ago" if age else UNKNOWN),
        ("term", format_count(status["term"])),
        *([("witness", witness_state(witness))] if witness else []),
    ]


def _machine_details(status: Status) -> list[Detail]:
    disk = status["disk"]
    quota = f" of {format_short_size(disk['quota_bytes'])} allowed" if disk["quota_bytes"] else ""
    return [
        ("data", f"about {format_short_size(disk['used_bytes'])}{quota}"),
        ("disk used", or_unknown(format_short_size, disk["directory_bytes"])),
        ("disk free", format_short_size(disk["free_bytes"])),
        ("in reserve", format_short_size(disk["reserve_bytes"])),
        ("sessions", format_count(status["sessions"])),
        ("version", f"{status['version'] or UNKNOWN}, protocol {status['protocol_version']}"),
        ("up for", format_short_duration(status["uptime_seconds"])),
        ("cluster", status["cluster_id"] or UNKNOWN),
        *_certificate_details(status.get("certificate_days_left")),
    ]


def _certificate_details(days_left: float | None) -> list[Detail]:
    if days_left is None:
        return []
    days = counted(round(days_left), "day")
    return [("certificate", f"expires in {days}" if days_left > 0 else "expired")]


def _draw_peers(canvas: Canvas, status: Status) -> None:
    """Draw the other members as this one sees them."""
    peers = status["peers"]

    def texts(cell: Callable[[Peer], str]) -> list[Text]:
        return [(cell(peer), Style.PLAIN if peer["connected"] else Style.FAINT) for peer in peers]

    def role(peer: Peer) -> str:
        return UNKNOWN if not peer["connected"] and peer["role"] == "follower" else peer["role"]

    connected = {True: ("yes", Style.PLAIN), False: ("no", Style.BAD)}
    columns = [
        Column("PEER", texts(lambda peer: peer["id"]), 99, align_right=False, max_width=16),
        Column("ROLE", texts(role), 80, align_right=False),
        Column(
            "CONNECTED", [connected[peer["connected"]] for peer in peers], 90, align_right=False
        ),
        Column("MATCH", texts(lambda peer: format_count(peer["match_index"])), 70),
        Column("SEEN", texts(last_contact), 60, min_width=5),
        Column("RTT", texts(round_trip), 50, min_width=6),
        Column("PEER ADDR", texts(lambda peer: peer["address"]), 20, align_right=False),
        Column("CLIENT ADDR", texts(lambda peer: peer["http_address"]), 30, align_right=False),
    ]
    draw_table(canvas, columns)
