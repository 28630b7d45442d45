"""The diagnostics screen: one panel each for ``doctor``, ``du``, ``top``, ``slow`` and ``bench``.

The screen shows one panel below a row of their names. Each panel shows the lines that its
subcommand prints, from :mod:`anchor.reports`, and adds its keys. ``panel.py`` fetches a route's
document and scrolls.
"""

from __future__ import annotations

import base64
import contextlib
import threading
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from anchor.reports import bench, doctor, du, slow, top
from anchor.reports.lines import Style, bytes_of, show_key
from anchor.tui.canvas import Style as CellStyle
from anchor.tui.views.panel import WARNING, ListPanel, Panel, describe_error
from anchor.tui.widgets import ConfirmDialog, bar

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from anchor.documents.diagnostics import DiskUsage, Examination, SlowRequests
    from anchor.documents.load import Load
    from anchor.reports.lines import Line
    from anchor.tui.canvas import Canvas
    from anchor.tui.model.client import DashboardClient
    from anchor.tui.views.context import Hint, ViewContext

type Document = dict[str, Any]  # of ``/bench``

_DOCTOR_TIMEOUT_SECONDS, _DU_TIMEOUT_SECONDS = 15.0, 60.0
_RESULT_STYLES = {"fail": Style.REMOVED, "warn": WARNING, "pass": Style.ADDED}

_MIN_TOP_ROWS, _MAX_TOP_ROWS = 3, 15
_FIXED_TOP_ROWS = 10  # the summary, the headings and the gaps

_HISTOGRAM_TEXT_CELLS = 35  # beside a bar
_CONSEQUENCE = "The writes compete with other clients, and stay in the history."


class DoctorPanel(Panel["Examination"]):
    """The findings of ``/doctor``, failures first."""

    name = "doctor"
    reload_seconds = 10.0

    def request(self) -> Callable[[DashboardClient], Examination]:
        return lambda client: client.administer("GET", "/doctor", timeout=_DOCTOR_TIMEOUT_SECONDS)

    def hints(self) -> list[Hint]:
        return [("r", "check again"), ("j k", "scroll")]

    def render(self, document: Examination, canvas: Canvas) -> Iterator[Line]:  # noqa: ARG002 - any size
        style = _RESULT_STYLES[document["result"]]
        yield [(text, style) for text, _ in doctor.summary_line(document)]
        yield []
        results = list(_RESULT_STYLES)
        findings = sorted(document["findings"], key=lambda each: results.index(each["result"]))
        yield from doctor.finding_lines(findings)


class UsagePanel(ListPanel["DiskUsage"]):
    """The panel of ``/du``. It reloads only on request, because that reads every key."""

    name = "du"

    def __init__(self, context: ViewContext, open_key: Callable[[bytes], None]) -> None:
        super().__init__(context)
        self._open_key = open_key
        self._prefix = b""
        # Each has its prefix, its document and the item that was opened.
        self._parents: list[tuple[bytes, DiskUsage | None, Mapping[str, Any]]] = []

    def open(self, prefix: bytes) -> None:
        """Show a prefix, from which Esc leaves the screen."""
        self._parents = []
        self._go_to(prefix)

    def _go_to(self, prefix: bytes) -> None:
        self._prefix = prefix
        self.select(None)
        self.reset()

    def request(self) -> Callable[[DashboardClient], DiskUsage]:
        path = f"/du?prefix={quote(self._prefix, safe='')}"
        return lambda client: client.administer("GET", path, timeout=_DU_TIMEOUT_SECONDS)

    def press(self, key: str) -> bool:
        if key == "enter":
            self.open_selected()
        elif key in {"esc", "backspace"} and self._parents:
            self._prefix, document, item = self._parents.pop()
            self.select(item)
            self.restore(document)
        else:
            return super().press(key)
        return True

    def open_selected(self) -> None:
        """Descend to the selected prefix, or show the selected key."""
        if not self._items or self.selected is None:
            return
        if "prefix" in self.selected:
            self._parents.append((self._prefix, self.document, self.selected))
            self._go_to(bytes_of(self.selected, "prefix"))
        else:
            self._open_key(bytes_of(self.selected))

    def hints(self) -> list[Hint]:
        up = [("Esc", "up")] if self._parents else []
        return [("↵", "open"), *up, ("r", "count again")]

    def render(self, document: DiskUsage, canvas: Canvas) -> Iterator[Line]:  # noqa: ARG002 - any size
        name = show_key(bytes_of(document, "prefix")) or "All keys"
        readable = " (only the keys that you may read)" if document["restricted"] else ""
        yield [(name, Style.HEADING), (readable, Style.FAINT)]
        yield from du.usage_lines(document)


class TopPanel(Panel["Load"]):
    """The panel of ``/top``, for the last ten seconds."""

    name = "top"
    reload_seconds = 1.0
    _order = "requests"

    def request(self) -> Callable[[DashboardClient], Load]:
        return lambda client: client.administer("GET", f"/top?seconds=10&limit={_MAX_TOP_ROWS}")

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

    def render(self, document: Load, canvas: Canvas) -> Iterator[Line]:
        rows = max(_MIN_TOP_ROWS, (canvas.height - _FIXED_TOP_ROWS) // 3)
        yield [(f"Ranked by {self._order}", Style.FAINT)]
        yield from top.format_load(document, self._order, max_rows=rows)
        if not document["watchers"]:
            yield []
            yield [("No watcher is behind", Style.FAINT)]


class SlowPanel(ListPanel["SlowRequests"]):
    """The requests of ``/slow``, newest first."""

    name = "slow"
    reload_seconds = 2.0

    def request(self) -> Callable[[DashboardClient], SlowRequests]:
        return lambda client: client.administer("GET", "/slow")

    def hints(self) -> list[Hint]:
        return [("j k", "select"), ("p", "pause")]

    def render(self, document: SlowRequests, canvas: Canvas) -> Iterator[Line]:  # noqa: ARG002 - any size
        requests = document["requests"]
        yield from slow.summary_lines(requests, document["members"])
        yield from ([(text, WARNING)] for text in slow.describe_missing(document))
        if requests:
            yield []
            yield from slow.table_lines(requests, self.context.model.clock)


class BenchPanel(Panel[Document]):
    """The panel of ``/bench``. Its document is the plan, until a test has given a result."""

    name = "bench"

    def __init__(self, context: ViewContext) -> None:
        super().__init__(context)
        self.is_running = False
        self._fields: Document = {}
        self._stop = threading.Event()
        self._progress: Document | None = None  # set by the thread that runs the test

    def open(self, prefix: bytes | None) -> None:
        """Show the plan for a test below a prefix, or at the top level."""
        if not self.is_running:
            encoded = base64.b64encode(prefix or b"").decode()
            self._fields = {"prefix": encoded, "prefix_encoding": "base64"}
            self.reset()

    def request(self) -> Callable[[DashboardClient], Document]:
        fields = {**self._fields, "dry_run": True}
        return lambda client: client.administer("POST", "/bench", fields)

    def refresh(self) -> None:
        if not self.is_running:
            super().refresh()

    def press(self, key: str) -> bool:
        if key == "esc" and self.is_running:
            self._stop.set()
        elif key != "enter":
            return super().press(key)
        elif self.document is not None and not self.is_running and self.context.may_write():
            consequences = [(_CONSEQUENCE, CellStyle.WARN)]
            self.context.confirm(
                ConfirmDialog("Run a load test?", consequences, "bench", self._run)
            )
        return True

    def hints(self) -> list[Hint]:
        if self.is_running:
            return [("Esc", "stop")]
        return [("↵", "run")] if self.document and not self.context.is_read_only else []

    def _run(self) -> None:
        self.is_running, self._progress, self.top = True, None, 0
        self._stop.clear()
        fields = self._fields

        def run(client: DashboardClient) -> Document | None:
            with contextlib.closing(client.bench(fields)) as documents:
                for document in documents:
                    if "cleaned_up" in document:
                        return document
                    if self._stop.is_set():  # the node stops the test when the connection closes
                        break
                    self._progress = document.get("progress")
            return None

        def on_done(result: Document | Exception | None) -> None:
            self.is_running = False
            if isinstance(result, Exception):
                self.context.notify(describe_error(self.name, result), CellStyle.BAD)
            elif result is None:
                self.context.notify("The load test was stopped; the node deletes its keys")
            else:
                self.restore(result)

        self.context.tasks.run("load test", run, on_done)

    def render(self, document: Document, canvas: Canvas) -> Iterator[Line]:
        # The node chooses a new prefix for each test.
        parent = bytes_of(document["plan"], "prefix").rpartition(b"anchor-bench-")[0]
        yield from bench.plan_lines(document["plan"], parent + "anchor-bench-…/".encode())
        bar_cells = max(1, min(bench.BAR_CELLS, canvas.width - _HISTOGRAM_TEXT_CELLS))
        if self.is_running:
            yield []
            yield from _progress_lines(self._progress, bar_cells)
        elif "cleaned_up" in document:
            yield from _error_lines(document)
            yield from bench.result_lines(document, "█", bar_cells)
        else:
            yield []
            yield from self._instructions()

    def _instructions(self) -> Iterator[Line]:
        scope = "The test runs inside a node, so it excludes the network to the clients."
        yield [(f"{scope} It deletes its keys afterwards. {_CONSEQUENCE}", Style.FAINT)]
        yield []
        if self.context.is_read_only:
            yield [("It is disabled: the dashboard was started with --read-only", WARNING)]
        else:
            yield [("Enter runs it", Style.PLAIN)]


def _progress_lines(progress: Document | None, bar_cells: int) -> Iterator[Line]:
    if progress is None:
        yield [("starting…", Style.FAINT)]
        return
    done, rest = bar(progress["fraction"], bar_cells)
    yield [
        (f"{progress['phase']:<8}", Style.PLAIN),
        (done, Style.POSITION),
        (rest, Style.FAINT),
        (f"{progress['fraction']:5.0%}", Style.PLAIN),
    ]
    yield [(" " * 8, Style.PLAIN), (bench.describe_throughput(progress), Style.PLAIN)]


def _error_lines(result: Document) -> Iterator[Line]:
    if error := result["error"]:
        yield [(f"Stopped early: {error['detail']}", Style.REMOVED)]
        return
    for name in ("writes", "reads"):
        if (phase := result[name]) and phase["errors"]:
            yield [(f"Some {name} failed: {phase['last_error']['detail']}", WARNING)]


HEADING_ROWS = 2
_STEPS = {"left": -1, "h": -1, "right": 1, "l": 1}


class DiagnosticsView:
    """Only the visible panel sends requests. A load test continues behind other screens."""

    def __init__(self, context: ViewContext, show_key: Callable[[bytes], None]) -> None:
        self._usage, self._bench = UsagePanel(context, show_key), BenchPanel(context)
        self._panels: list[Panel[Any]] = [
            DoctorPanel(context), self._usage, TopPanel(context), SlowPanel(context), self._bench,
        ]  # fmt: skip
        self._panel = self._panels[0]
        self._tabs: list[tuple[int, int, Panel[Any]]] = []

    @property
    def is_stale(self) -> bool:
        """Whether the progress of a load test is shown."""
        return self._panel is self._bench and self._bench.is_running

    def open(self, name: str, prefix: bytes | None) -> None:
        """Show a panel. ``du`` and ``bench`` take a prefix."""
        self._panel = next(panel for panel in self._panels if panel.name == name)
        if self._panel is self._usage:
            self._usage.open(prefix or b"")
        elif self._panel is self._bench:
            self._bench.open(prefix)

    def refresh(self) -> None:
        """Reload the visible panel."""
        self._panel.refresh()

    def press(self, key: str) -> bool:
        if key not in _STEPS:
            return self._panel.press(key)
        position = self._panels.index(self._panel) + _STEPS[key]
        self._panel = self._panels[position % len(self._panels)]
        return True

    def click(self, x: int, y: int) -> None:
        """Switch to the clicked panel, or pass the click on."""
        if y == 0:
            clicked = (panel for left, end, panel in self._tabs if left <= x < end)
            self._panel = next(clicked, self._panel)
        elif y >= HEADING_ROWS:
            self._panel.click(y - HEADING_ROWS)

    def hints(self) -> list[Hint]:
        return [("← →", "switch"), *self._panel.hints()]

    def draw(self, canvas: Canvas) -> None:
        """Draw the names of the panels and the open one."""
        self._tabs, x = [], 0
        for panel in self._panels:
            is_open = panel is self._panel
            end = canvas.put(
                x, 0, f" {panel.name} ", CellStyle.STRONG if is_open else CellStyle.FAINT
            )
            if is_open:
                canvas.mark(x, 0, end - x)
            self._tabs.append((x, end, panel))
            x = end
        self._panel.draw(canvas.part(0, HEADING_ROWS, canvas.width, canvas.height - HEADING_ROWS))
        if self._panel.has_more_below:
            canvas.put_right(canvas.width, 0, "↓ more", CellStyle.FAINT)
