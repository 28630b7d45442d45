"""The tables of ``top``: the busiest keys, prefixes and clients, and the slowest watchers."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.system.plurals import counted
from anchor.system.units import format_short_latency, format_short_size
from anchor.tui.views.diagnostics.panel import Panel, client_of, note_missing, text_of
from anchor.tui.widgets.canvas import Style
from anchor.tui.widgets.table import Column
from anchor.tui.widgets.text import format_count

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.tui.model.client import DashboardClient
    from anchor.tui.views.context import Hint
    from anchor.tui.views.diagnostics.panel import Document
    from anchor.tui.widgets.canvas import Canvas
    from anchor.tui.widgets.page import Page

_MIN_ROWS, _MAX_ROWS = 3, 15
_FIXED_ROWS = 9  # the summary, the headings and the gaps


class TopPanel(Panel):
    """The panel of ``/top``, for the last ten seconds."""

    name = "top"
    reload_seconds = 1.0
    _order = "requests"
    _rows = _MIN_ROWS

    def request(self) -> Callable[[DashboardClient], Document]:
        return lambda client: client.administer("GET", f"/top?seconds=10&limit={_MAX_ROWS}")

    def press(self, key: str) -> bool:
        if key != "b":
            return super().press(key)
        self._order = self._other_order
        return True

    @property
    def _other_order(self) -> str:
        return "bytes" if self._order == "requests" else "requests"

    def hints(self) -> list[Hint]:
        return [("b", f"rank by {self._other_order}"), ("p", "pause")]

    def draw(self, canvas: Canvas) -> None:
        self._rows = max(_MIN_ROWS, (canvas.height - _FIXED_ROWS) // 3)
        super().draw(canvas)

    def render(self, page: Page, document: Document) -> None:
        seconds, total = document["seconds"], document["total"]
        summary = f"Last {seconds:.0f} s on {counted(len(document['members']), 'member')}"
        if total:
            rate, size = (
                _rate(total["requests"] / seconds),
                format_short_size(total["bytes"] / seconds),
            )
            summary += f": {rate} requests/s, {size}/s"
        page.text(summary + ("" if document["exact"] else " (estimates)"), Style.STRONG)
        note_missing(page, document)
        if document["restricted"]:
            page.text("Only the keys that you may read are listed", Style.FAINT)
        for table, name_of in (("keys", _key), ("prefixes", _prefix), ("clients", _client)):
            if rows := document[table] and document[table][f"by_{self._order}"][: self._rows]:
                page.gap()
                names = [(name_of(row), Style.PLAIN) for row in rows]
                heading = f"{table} by {self._order}".upper()
                page.table([*_figures(rows, seconds), Column(heading, names, 9)])
        page.gap()
        _add_watchers(page, document["watchers"])


def _figures(rows: list[Document], seconds: float) -> list[Column]:
    def column(heading: str, field: str, priority: int) -> Column:
        show, width = (format_short_size, 9) if field.endswith("bytes") else (_rate, 7)
        cells = [(show(row[field] / seconds), Style.PLAIN) for row in rows]
        return Column(heading, cells, priority, min_width=width)

    return [
        column("REQ/S", "requests", 4),
        column("WRITES/S", "writes", 1),
        column("READ/S", "read_bytes", 3),
        column("WRITTEN/S", "written_bytes", 2),
    ]


def _add_watchers(page: Page, watchers: list[Document]) -> None:
    if not watchers:
        page.text("No watcher is behind", Style.FAINT)
        return
    times = [(format_short_latency(1000 * each["behind_seconds"]), Style.WARN) for each in watchers]
    revisions = [(format_count(each["behind_revisions"]), Style.PLAIN) for each in watchers]
    names = [
        (f"{_key(each)}  {_client(each)} on {each['member']}", Style.PLAIN) for each in watchers
    ]
    page.table([
        Column("BEHIND", times, 2, min_width=7),
        Column("REVISIONS", revisions, 1),
        Column("SLOWEST WATCHERS", names, 3),
    ])  # fmt: skip


def _rate(per_second: float) -> str:
    return f"{per_second:.1f}" if 0 < per_second < 9.95 else format_count(per_second)


def _key(row: Document) -> str:
    return f"{text_of(row, 'key')}{'…' * row['truncated']}{'*' * row['is_prefix']}"


def _prefix(row: Document) -> str:
    return text_of(row, "prefix")


def _client(row: Document) -> str:
    return f"{client_of(row)} ({row['api']})".lstrip()
