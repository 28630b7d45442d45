"""The findings of ``doctor``, failures first, each with the command that fixes it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.system.plurals import counted
from anchor.tui.views.diagnostics.panel import Panel
from anchor.tui.widgets.canvas import Style

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.tui.model.client import DashboardClient
    from anchor.tui.views.context import Hint
    from anchor.tui.views.diagnostics.panel import Document
    from anchor.tui.widgets.page import Page

_STYLES = {"fail": Style.BAD, "warn": Style.WARN, "pass": Style.GOOD}
_INDENT = len("pass  ")
_TIMEOUT_SECONDS = 15.0


class DoctorPanel(Panel):
    """The panel of ``/doctor``."""

    name = "doctor"
    reload_seconds = 10.0

    def request(self) -> Callable[[DashboardClient], Document]:
        return lambda client: client.administer("GET", "/doctor", timeout=_TIMEOUT_SECONDS)

    def hints(self) -> list[Hint]:
        return [("r", "check again"), ("j k", "scroll")]

    def render(self, page: Page, document: Document) -> None:
        findings = {
            result: [each for each in document["findings"] if each["result"] == result]
            for result in _STYLES
        }
        failures, warnings, passed = map(len, findings.values())
        summary = f"{counted(failures, 'failure')}, {counted(warnings, 'warning')}, {passed} passed"
        page.text(summary, _STYLES[document["result"]])
        page.gap()
        for result, style in _STYLES.items():
            for finding in findings[result]:
                message = f"{finding['check']}: {finding['message']}"
                page.text(message, indent=_INDENT).put(0, 0, result, style)
                if finding["advice"]:
                    page.text(f"{finding['advice']}:", Style.FAINT, _INDENT)
                if finding["command"]:
                    page.text(finding["command"], Style.ACCENT, _INDENT + 2)
