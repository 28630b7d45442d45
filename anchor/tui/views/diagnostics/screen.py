"""The diagnostics screen, which shows one panel below a row of their names."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.tui.views.diagnostics.panels import (
    BenchPanel,
    DoctorPanel,
    SlowPanel,
    TopPanel,
    UsagePanel,
)
from anchor.tui.widgets.canvas import Style

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.tui.views.context import Hint, ViewContext
    from anchor.tui.views.diagnostics.panel import Panel
    from anchor.tui.widgets.canvas import Canvas

HEADING_ROWS = 2
_STEPS = {"left": -1, "h": -1, "right": 1, "l": 1}


class DiagnosticsView:
    """Only the visible panel sends requests. A load test continues behind other screens."""

    def __init__(self, context: ViewContext, show_key: Callable[[bytes], None]) -> None:
        self._usage, self._bench = UsagePanel(context, show_key), BenchPanel(context)
        self._panels: list[Panel] = [
            DoctorPanel(context), self._usage, TopPanel(context), SlowPanel(context), self._bench,
        ]  # fmt: skip
        self._panel = self._panels[0]
        self._tabs: list[tuple[int, int, Panel]] = []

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
            end = canvas.put(x, 0, f" {panel.name} ", Style.STRONG if is_open else Style.FAINT)
            if is_open:
                canvas.mark(x, 0, end - x)
            self._tabs.append((x, end, panel))
            x = end
        self._panel.draw(canvas.part(0, HEADING_ROWS, canvas.width, canvas.height - HEADING_ROWS))
        if self._panel.has_more_below:
            canvas.put_right(canvas.width, 0, "↓ more", Style.FAINT)
