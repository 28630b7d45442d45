"""Draws the node screen: one member's log, machine, requests and view of its peers."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.tui.views.overview import GLYPHS, last_contact, role_text, round_trip, state_text
from anchor.tui.views.overview_panels import ROOMY, draw_flows, halves
from anchor.tui.widgets.canvas import Ink
from anchor.tui.widgets.table import Column, draw_table
from anchor.tui.widgets.text import UNKNOWN, clip, count, size, span, width_of

if TYPE_CHECKING:
    import datetime as dt
    from collections.abc import Callable, Sequence

    from anchor.tui.model.cluster import Member
    from anchor.tui.model.status import Peer, Status
    from anchor.tui.model.view_model import Report
    from anchor.tui.widgets.canvas import Picture
    from anchor.tui.widgets.table import Text

Fact = tuple[str, str]

AIRY_ROWS = 16
LABEL_CELLS = 12
CHART_ROWS_MAX = 4


def draw_node(picture: Picture, report: Report, member_id: str) -> None:
    """Draw everything known about a member, most important first."""
    member = report.cluster.member(member_id)
    if member is None:
        picture.put(0, 0, "No member is known yet", Ink.FAINT)
        return
    gap = int(picture.height >= AIRY_ROWS)
    _draw_heading(picture, member)
    y = 1 + gap
    status = member.status
    if status is None:
        picture.put(0, y, f"It does not respond at {member.endpoint or 'any address'}", Ink.FAINT)
        return
    y += _draw_facts(picture.part(0, y, picture.width, picture.height - y), status, report.clock)
    y += gap
    peer_rows = 1 + len(status.peers)
    spare = picture.height - y - peer_rows - gap
    if spare >= 2:
        rows = min(CHART_ROWS_MAX, spare)
        own = report.traffic.of(member_id)
        draw_flows(picture.part(0, y, picture.width, rows), own, report.now)
        y += rows + gap
    _draw_peers(picture.part(0, y, picture.width, picture.height - y), status)
    if member.silent_seconds is not None:
        for row in range(1, picture.height):
            picture.fade(0, row, picture.width)


def _draw_heading(picture: Picture, member: Member) -> None:
    x = picture.put(0, 0, *GLYPHS[member.state]) + 1
    x = picture.put(x, 0, clip(member.id, 24), Ink.STRONG) + 2
    x = picture.put(x, 0, *role_text(member)) + 2
    x = picture.put(x, 0, *state_text(member)) + 2
    if member.status is not None:
        where = f"clients {member.status.http_address}  nodes {member.status.address}"
        if x + width_of(where) <= picture.width:
            picture.put_right(picture.width, 0, where, Ink.FAINT)


# --------------------------------------------------------------------- details


def _draw_facts(picture: Picture, status: Status, clock: dt.datetime) -> int:
    """Draw the details in one or two columns, and return the number of rows used."""
    groups = (("LOG", _of_log(status, clock)), ("MACHINE", _of_machine(status)))
    if picture.width >= ROOMY:
        for column, (heading, facts) in zip(halves(picture), groups, strict=True):
            column.put(0, 0, heading, Ink.FAINT)
            _draw_column(column.part(0, 1, column.width, column.height), facts)
        return 1 + max(len(facts) for _, facts in groups)
    facts = [fact for _, facts in groups for fact in facts]
    _draw_column(picture, facts)
    return len(facts)


def _draw_column(picture: Picture, facts: Sequence[Fact]) -> None:
    for y, (label, text) in enumerate(facts):
        picture.put(0, y, label, Ink.FAINT)
        picture.put(LABEL_CELLS, y, clip(text, picture.width - LABEL_CELLS))


def _of_log(status: Status, clock: dt.datetime) -> list[Fact]:
    taken = status.snapshot_time
    return [
        ("committed", count(status.commit_index)),
        ("applied", count(status.applied_index)),
        ("last entry", count(status.last_log_index)),
        ("first entry", count(status.first_log_index)),
        ("snapshot", f"up to {count(status.snapshot_index)}" if status.snapshot_index else "none"),
        ("taken", f"{span((clock - taken).total_seconds())} ago" if taken else UNKNOWN),
        ("term", count(status.term)),
    ]


def _of_machine(status: Status) -> list[Fact]:
    disk = status.disk
    quota = f" of {size(disk.quota_bytes)} allowed" if disk.quota_bytes else ""
    protocol = "" if status.protocol_version is None else f", protocol {status.protocol_version}"
    return [
        ("data", f"{size(disk.used_bytes)}{quota}"),
        ("disk free", size(disk.free_bytes)),
        ("in reserve", size(disk.reserve_bytes)),
        ("sessions", count(status.sessions)),
        ("version", f"{status.version or UNKNOWN}{protocol}"),
        ("up for", span(status.uptime_seconds)),
        ("cluster", status.cluster_id or UNKNOWN),
        *_of_certificate(status.certificate_days_left),
    ]


def _of_certificate(days_left: float | None) -> list[Fact]:
    if days_left is None:
        return []
    return [("certificate", f"expires in {days_left:.0f} days" if days_left > 0 else "expired")]


# --------------------------------------------------------------------- peers


def _draw_peers(picture: Picture, status: Status) -> None:
    """Draw the other members as this one sees them."""
    peers = status.peers

    def texts(cell: Callable[[Peer], str]) -> list[Text]:
        return [(cell(peer), Ink.PLAIN if peer.is_connected else Ink.FAINT) for peer in peers]

    connected = {True: ("yes", Ink.PLAIN), False: ("no", Ink.BAD), None: (UNKNOWN, Ink.FAINT)}
    columns = [
        Column("PEER", texts(lambda peer: peer.id), 99, to_the_right=False, widest=16),
        Column("ROLE", texts(lambda peer: peer.role), 80, to_the_right=False),
        Column(
            "CONNECTED", [connected[peer.is_connected] for peer in peers], 90, to_the_right=False
        ),
        Column("MATCH", texts(lambda peer: count(peer.match_index)), 70),
        Column("SEEN", texts(last_contact), 60, narrowest=5),
        Column("RTT", texts(round_trip), 50, narrowest=6),
        Column("PEER ADDR", texts(lambda peer: peer.address), 20, to_the_right=False),
        Column("CLIENT ADDR", texts(lambda peer: peer.http_address), 30, to_the_right=False),
    ]
    draw_table(picture, columns)
