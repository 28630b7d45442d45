"""The cluster screen's line on rollouts, jobs and services, as ``/applications`` words it."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, NamedTuple

from anchor.tui.canvas import Style
from anchor.tui.text import clip, width_of

if TYPE_CHECKING:
    from anchor.tui.canvas import Canvas
    from anchor.tui.model.client import DashboardClient
    from anchor.tui.views.context import ViewContext

REREAD_SECONDS = 5.0
MAX_AGE_SECONDS = 15.0
"""An older response is not shown, because it could claim that all is well."""

_WITHOUT_PROBLEM = {"pass": Style.GOOD, "neutral": Style.FAINT, "denied": Style.FAINT}
_STYLES = {"fail": Style.BAD, **_WITHOUT_PROBLEM}  # Others are warnings.
_SCREENS = {"rollouts": ("F8", "services"), "jobs": ("F6", "locks"), "services": ("F8", "services")}
_SEPARATOR = " · "


class _Part(NamedTuple):
    summary: str
    style: Style
    detail: str = ""
    key: str = ""  # of the screen with the details
    screen: str = ""


class ApplicationsLine:
    """Polls while it is visible and the cluster has a leader."""

    def __init__(self, context: ViewContext) -> None:
        self._context = context
        self._parts: list[_Part] = []
        self._links: list[tuple[range, str]] = []  # the columns that lead to each screen
        self._is_reading = False
        self._read_at = self._next_poll_at = -math.inf

    def refresh(self) -> None:
        """Reload before the next frame."""
        self._next_poll_at = -math.inf

    def _poll(self, now: float) -> None:
        if self._is_reading or now < self._next_poll_at:
            return
        self._is_reading, self._next_poll_at = True, now + REREAD_SECONDS

        def on_done(result: list[_Part] | Exception) -> None:
            self._is_reading, self._read_at = False, now
            if isinstance(result, Exception):
                result = [_Part("applications not checked", Style.WARN, str(result))]
            self._parts = result

        self._context.tasks.run("applications", _read, on_done)

    def _current_parts(self) -> list[_Part]:
        model = self._context.model
        # A user who may not see the state knows no leader either, and so causes no more denials.
        if not model.cluster.leader_id:
            return [_Part("applications not checked", Style.FAINT)]
        if not model.is_paused:
            self._poll(model.now)
        if model.now - self._read_at > MAX_AGE_SECONDS:
            return [_Part("checking the applications…", Style.FAINT)]
        return self._parts

    def draw(self, canvas: Canvas) -> None:
        """Draw each summary with its key, and the details for which there is space."""
        parts = self._current_parts()
        brief = _SEPARATOR.join(f"{part.summary} {part.key}".rstrip() for part in parts)
        spare = canvas.width - width_of(brief)
        self._links, x = [], 0
        for part in parts:
            left = x = canvas.put(x, 0, _SEPARATOR if x else "", Style.FAINT)
            text, detail = part.summary, f" ({part.detail})"
            if part.detail and width_of(detail) <= spare:
                text, spare = text + detail, spare - width_of(detail)
            x = canvas.put(x, 0, clip(text, canvas.width - x), part.style)
            if part.key:
                x = canvas.put(x + 1, 0, part.key, Style.STRONG)
                self._links.append((range(left, x), part.screen))

    def click(self, x: int) -> None:
        """Open the screen of the clicked problem."""
        for columns, screen in self._links:
            if x in columns:
                self._context.show(screen)


def _read(client: DashboardClient) -> list[_Part]:
    parts = []
    for each in client.applications():
        result = each["result"]
        link = () if result in _WITHOUT_PROBLEM else _SCREENS.get(each["topic"], ())
        parts.append(_Part(each["summary"], _STYLES.get(result, Style.WARN), each["detail"], *link))
    return parts
