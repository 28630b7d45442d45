"""The requests of ``slow``, newest first, with the stages of the selected one."""

from __future__ import annotations

import datetime as dt
from typing import TYPE_CHECKING

from anchor.system.units import format_short_latency
from anchor.tui.views.diagnostics.panel import Panel, client_of, note_missing, text_of
from anchor.tui.widgets.canvas import Style
from anchor.tui.widgets.charts import bar
from anchor.tui.widgets.cursor import Cursor
from anchor.tui.widgets.table import Column

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.tui.model.client import DashboardClient
    from anchor.tui.views.context import Hint, ViewContext
    from anchor.tui.views.diagnostics.panel import Document
    from anchor.tui.widgets.canvas import Canvas
    from anchor.tui.widgets.page import Page

_DETAIL_ROWS = 8  # a gap, the description and the five stages
_MIN_ROWS = 3
_BAR_COLUMN, _MAX_BAR_CELLS = 23, 50


class SlowPanel(Panel):
    """The panel of ``/slow``. The cursor stays on its request while newer ones arrive."""

    name = "slow"
    reload_seconds = 2.0

    def __init__(self, context: ViewContext) -> None:
        super().__init__(context)
        self._cursor = Cursor()
        self._requests: list[Document] = []
        self._height = self._first_row = 0

    def request(self) -> Callable[[DashboardClient], Document]:
        return lambda client: client.administer("GET", "/slow")

    def press(self, key: str) -> bool:
        return self._cursor.press(key, len(self._requests))

    def click(self, y: int) -> None:
        if self._first_row <= y <= self._height - _DETAIL_ROWS:
            self._cursor.row = self._cursor.top + y - self._first_row

    def hints(self) -> list[Hint]:
        return [("j k", "select"), ("p", "pause")]

    def draw(self, canvas: Canvas) -> None:
        self._height = canvas.height
        super().draw(canvas)

    def render(self, page: Page, document: Document) -> None:
        requests, cursor = list(document["requests"]), self._cursor
        if 0 < cursor.row < len(self._requests) and self._requests[cursor.row] in requests:
            cursor.row = requests.index(self._requests[cursor.row])
        self._requests = requests
        page.text(_summary(document), Style.STRONG)
        note_missing(page, document)
        if not requests:
            return
        rows = max(_MIN_ROWS, self._height - len(page.rows) - 1 - _DETAIL_ROWS)
        visible = cursor.window(len(requests), rows)
        self._first_row = page.table(self._columns(requests[visible.start : visible.stop]))
        page.mark(self._first_row + cursor.row - visible.start)
        page.gap()
        _add_stages(page, requests[cursor.row])

    def _columns(self, requests: list[Document]) -> list[Column]:
        zone = self.context.model.clock.tzinfo
        times = [dt.datetime.fromisoformat(each["time"]).astimezone(zone) for each in requests]
        stages = [max(each["stages_ms"], key=each["stages_ms"].get) for each in requests]
        names = [(_name(each), Style.WARN if each["failed"] else Style.PLAIN) for each in requests]
        return [
            Column(
                "TIME", [(f"{time:%H:%M:%S}", Style.FAINT) for time in times], 3, align_right=False
            ),
            Column(
                "NODE", [(each["member"], Style.PLAIN) for each in requests], 1, align_right=False
            ),
            Column(
                "TOTAL",
                [(format_short_latency(each["total_ms"]), Style.STRONG) for each in requests],
                4,
            ),
            Column("MOSTLY", [(stage, Style.PLAIN) for stage in stages], 2, align_right=False),
            Column("REQUEST", names, 5),
        ]


def _summary(document: Document) -> str:
    thresholds = {member["threshold_ms"] for member in document["members"]} - {0}
    if not thresholds:
        return "No member records slow requests; see --slow-threshold"
    limit = (
        format_short_latency(min(thresholds)) if len(thresholds) == 1 else "their node's threshold"
    )
    return f"{'Recent' if document['requests'] else 'No recent'} requests slower than {limit}"


def _name(request: Document) -> str:
    operation: str = request["operation"]
    if "prefix" in request:
        return f"{operation} {text_of(request, 'prefix')}*"
    if "key" not in request:
        return operation
    return f"{operation.removesuffix(' /kv/{key}')} {text_of(request, 'key')}"


def _add_stages(page: Page, request: Document) -> None:
    client = client_of(request)
    source = f"{request['api']} from {client}" if client else request["api"]
    page.text(f"{_name(request)} ({source}): status {request['status']}")
    for stage, ms in request["stages_ms"].items():
        row = page.add(1)
        row.put(0, 0, stage, Style.FAINT)
        row.put_right(_BAR_COLUMN - 2, 0, format_short_latency(ms))
        cells = min(_MAX_BAR_CELLS, page.width - _BAR_COLUMN)
        row.put(_BAR_COLUMN, 0, bar(ms / (request["total_ms"] or 1), cells)[0], Style.ACCENT)
