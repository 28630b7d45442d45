"""Runs ``bench`` on a node after a confirmation, and shows its progress and histograms."""

from __future__ import annotations

import base64
import contextlib
import math
import threading
from typing import TYPE_CHECKING

from anchor.bench import wording
from anchor.bench.latencies import LABELS
from anchor.system.units import format_latency, format_short_latency
from anchor.tui.views.diagnostics.panel import Panel, describe_error, text_of
from anchor.tui.widgets.canvas import Style
from anchor.tui.widgets.charts import bar
from anchor.tui.widgets.confirm import ConfirmDialog
from anchor.tui.widgets.text import format_count

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.tui.model.client import DashboardClient
    from anchor.tui.views.context import Hint, ViewContext
    from anchor.tui.views.diagnostics.panel import Document
    from anchor.tui.widgets.canvas import Canvas
    from anchor.tui.widgets.page import Page

_TWO_COLUMN_WIDTH = 76
_MAX_COLUMN_CELLS = 60
_LABEL_CELLS = 9
_FIGURE_ROWS = 5  # the name, the throughput, two for the percentiles, and the histogram's heading
_CONSEQUENCE = "The writes compete with other clients, and stay in the history."


class BenchPanel(Panel):
    """The panel of ``/bench``. Its document is the plan, until a test has given a result."""

    name = "bench"

    def __init__(self, context: ViewContext) -> None:
        super().__init__(context)
        self.is_running = False
        self._fields: Document = {}
        self._stop = threading.Event()
        self._progress: Document | None = None  # set by the thread that runs the test

    def open(self, prefix: bytes | None) -> None:
        """Show the plan for a test below a prefix, or wherever the user may write."""
        if not self.is_running:
            encoded = base64.b64encode(prefix or b"").decode()
            self._fields = (
                {} if prefix is None else {"prefix": encoded, "prefix_encoding": "base64"}
            )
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
            consequences = [(_CONSEQUENCE, Style.WARN)]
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
                self.context.notify(describe_error(self.name, result), Style.BAD)
            elif result is None:
                self.context.notify("The load test was stopped; the node deletes its keys")
            else:
                self.restore(result)

        self.context.tasks.run("load test", run, on_done)

    def render(self, page: Page, document: Document) -> None:
        plan = document["plan"]
        page.text(wording.describe_load(plan), Style.STRONG)
        if "cleaned_up" in document and not self.is_running:
            _add_result(page, document)
            return
        parent = text_of(plan, "prefix").rpartition("anchor-bench-")[0]
        keys = f"{format_count(plan['keys'])} keys below {parent}anchor-bench-…/"
        page.text(f"{keys}, {wording.describe_limit(plan)}")
        page.gap()
        if self.is_running:
            _add_progress(page, self._progress)
            return
        page.text(
            "The test runs inside a node, so it excludes the network to the clients. It deletes "
            f"its keys afterwards. {_CONSEQUENCE}",
            Style.FAINT,
        )
        page.gap()
        if self.context.is_read_only:
            page.text("It is disabled: the dashboard was started with --read-only", Style.WARN)
        else:
            page.text("Enter runs it")


def _add_progress(page: Page, progress: Document | None) -> None:
    if progress is None:
        page.text("starting…", Style.FAINT)
        return
    row = page.add(1)
    done, rest = bar(progress["fraction"], min(_MAX_COLUMN_CELLS, page.width - 13))
    row.put(0, 0, progress["phase"])
    end = row.put(row.put(8, 0, done, Style.ACCENT), 0, rest, Style.FAINT)
    row.put(end, 0, f"{progress['fraction']:5.0%}")
    page.text(wording.describe_throughput(progress), indent=8)


def _add_result(page: Page, result: Document) -> None:
    phases = {name: result[name] for name in ("writes", "reads") if result[name]}
    if error := result["error"]:
        page.text(f"Stopped early: {error['detail']}", Style.BAD)
    for name, phase in phases.items():
        if phase["errors"] and not error:
            page.text(f"Some {name} failed: {phase['last_error']['detail']}", Style.WARN)
    if not result["cleaned_up"]:
        page.text(wording.describe_cleanup(result), Style.WARN)
    heights = [_FIGURE_ROWS + len(phase["histogram"]) for phase in phases.values()]
    if page.width >= _TWO_COLUMN_WIDTH:
        page.gap()
        both, width = page.add(max(heights, default=0)), min(_MAX_COLUMN_CELLS, page.width // 2)
        for position, (name, phase) in enumerate(phases.items()):
            _draw_phase(both.part(position * width, 0, width - 1, both.height), name, phase)
        return
    for height, (name, phase) in zip(heights, phases.items(), strict=True):
        page.gap()
        _draw_phase(page.add(height), name, phase)


def _draw_phase(canvas: Canvas, name: str, phase: Document) -> None:
    canvas.put(0, 0, name.upper(), Style.FAINT)
    canvas.put(0, 1, wording.describe_throughput(phase), Style.STRONG)
    if not phase["requests"]:
        return
    x = 0
    for field, label in LABELS.items():
        text = format_short_latency(phase["latency_ms"][field]).replace(" ", "")
        canvas.put(x, 2, label, Style.FAINT)
        x = max(x + len(label), canvas.put(x, 3, text)) + 1
    canvas.put_right(_LABEL_CELLS - 2, 4, "UP TO", Style.FAINT)
    highest = max(bucket["count"] for bucket in phase["histogram"])
    cells = canvas.width - _LABEL_CELLS - len(format_count(highest)) - 2
    for y, bucket in enumerate(phase["histogram"], _FIGURE_ROWS):
        canvas.put_right(_LABEL_CELLS - 2, y, format_latency(bucket["up_to_ms"]))
        blocks = "█" * math.ceil(cells * bucket["count"] / highest)
        end = canvas.put(_LABEL_CELLS - 1, y, blocks, Style.ACCENT)
        canvas.put(end + bool(blocks), y, format_count(bucket["count"]), Style.FAINT)
