"""The list of a key's earlier versions, newest first, shown below its value."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.conventions.text import is_encrypted
from anchor.tui.canvas import Style
from anchor.tui.model.client import KeyVersion, version_of
from anchor.tui.model.history import (
    HistoryPage,
    PageEnd,
    read_latest_versions,
    read_versions_before,
)
from anchor.tui.text import UNKNOWN, clip
from anchor.tui.widgets import Column, draw_table, fit_columns

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from datetime import datetime

    from anchor.client import Client, Entry
    from anchor.tui.canvas import Canvas
    from anchor.tui.model.client import DashboardClient
    from anchor.tui.views.context import ViewContext
    from anchor.tui.widgets import Text


RELOAD = -1
"""A read number that never occurs, which forces the next ``update`` to reload."""

PREFETCH_VERSIONS = 3
MAX_VERSIONS = 1000
"""The versions kept in memory. Older ones are read again on demand."""

PREVIEW_BYTES = 200
MIN_PREVIEW_WIDTH = 8
MAX_AUTHOR_WIDTH = 15


class HistoryPane:
    """Loads a key's history one page at a time, as far back as the user goes."""

    def __init__(self, context: ViewContext) -> None:
        self._context = context
        self._request_count = 0  # only the latest request's result is used
        self.open(None)

    def open(self, key: bytes | None) -> None:
        """Reset the pane for another key."""
        self._key = key or b""
        self._read_number = 0  # the value pane's read that this history reflects
        self.is_available = False  # whether the key or its history has been read
        self.current: KeyVersion | None = None  # the version that this read found
        self._versions: list[KeyVersion] = []  # consecutive earlier versions, newest first
        self._end = PageEnd.MORE
        self._is_reading = False
        self._index = -1  # the selected version; -1 is the current one
        self._full_entry: Entry | None = None  # its full entry, if the list holds a truncated value

    @property
    def deleted_at(self) -> int:
        """The revision at which a missing key was deleted, or 0 if that is unknown."""
        return self.current.revision if self.current and self.current.entry is None else 0

    @property
    def selected(self) -> KeyVersion | None:
        """The selected earlier version, or None if the current one is selected."""
        return self._versions[self._index] if self._index >= 0 else None

    @property
    def selected_entry(self) -> Entry | None:
        """The selected version's entry, as far as it is loaded; None for a deletion."""
        return self._full_entry or (self.selected.entry if self.selected else None)

    @property
    def is_complete(self) -> bool:
        """Whether the selected version's value is fully loaded."""
        return self.selected is None or self.selected.is_complete or self._full_entry is not None

    def update(self, entry: Entry | None, read_number: int) -> None:
        """Update the history from the key's current entry, found by read ``read_number``.

        Nothing changes while an earlier version is selected, so that the list does not move.
        """
        if self._index >= 0 or read_number == self._read_number:
            return
        self._read_number = read_number
        key, before = self._key, self.current
        now = None if entry is None else version_of(entry)
        self.is_available |= now is not None
        if now is not None and before is not None and now.revision == before.revision:
            return

        def on_done(page: HistoryPage) -> None:
            self.is_available = True
            if self._index >= 0:
                self._read_number = RELOAD
                return
            self.current, *versions = page.versions
            if page.end is not PageEnd.KNOWN or before is None:
                self._versions, self._end = versions, page.end
            elif before.revision != self.current.revision:
                self._versions[:0] = [*versions, before]
            if len(self._versions) > MAX_VERSIONS:
                del self._versions[MAX_VERSIONS:]
                self._end = PageEnd.MORE

        self._read(lambda client: read_latest_versions(client, key, now, before), on_done)

    def _load_older(self) -> None:
        """Load the page before the oldest loaded version."""
        key, oldest = self._key, self._versions[-1]

        def on_done(page: HistoryPage) -> None:
            self._versions += page.versions
            self._end = page.end

        self._read(lambda client: read_versions_before(client, key, oldest.revision), on_done)

    def _read[P](self, job: Callable[[DashboardClient], P], on_page: Callable[[P], None]) -> None:
        self._request_count += 1
        self._is_reading = True
        request_id = self._key, self._request_count

        def on_done(page: P | Exception) -> None:
            if request_id != (self._key, self._request_count):
                return
            self._is_reading = False
            if not isinstance(page, Exception):
                on_page(page)
                return
            self._read_number = RELOAD
            if self._index >= 0:
                self._context.notify(f"Cannot read the history: {page}", Style.WARN)

        self._context.tasks.run("history", job, on_done, latest=True)

    def go_back(self) -> None:
        """Select the next older version."""
        if self._index + 1 < len(self._versions):
            self._select(self._index + 1)
        elif self.is_available and self._end is not PageEnd.MORE:
            self._context.notify(f"Before that {self._end.value}")
        is_near_end = self._index + PREFETCH_VERSIONS >= len(self._versions)
        if is_near_end and self._versions and self._end is PageEnd.MORE and not self._is_reading:
            self._load_older()

    def go_forward(self) -> None:
        """Select the next newer version."""
        if self._index >= 0:
            self._select(self._index - 1)

    def select_current(self) -> None:
        """Select the current version."""
        self._select(-1)

    def _select(self, index: int) -> None:
        self._index = index
        self._full_entry = None
        key, version = self._key, self.selected
        if version is None or version.is_complete:
            return

        def read(client: Client) -> Entry | None:
            return client.entry(key, revision=version.revision)

        def on_done(entry: Entry | Exception | None) -> None:
            if self.selected is not version:
                return
            if isinstance(entry, Exception):
                self._context.notify(f"Only the start of the value is loaded: {entry}", Style.WARN)
            else:
                self._full_entry = entry

        self._context.tasks.run("version", read, on_done, latest=True)

    def rows_in(self, height: int) -> int:
        """Return how many of ``height`` rows the list needs: at most a third."""
        if not self.is_available:
            return 0
        return min(len(self._versions) + 2, max(2, height // 3)) if self._versions else 1

    def draw(self, canvas: Canvas) -> None:
        """Draw the versions, scrolled so that the selected one is visible."""
        end = "…" if self._end is PageEnd.MORE else self._end.value
        if self._is_reading:
            end = "reading…"
        rows = canvas.height - 1
        top = max(0, min(self._index - rows // 2, len(self._versions) + 1 - rows))
        visible = self._versions[top : top + rows]
        if not visible:
            x = canvas.put(0, 0, "BEFORE", Style.FAINT) + 2
            canvas.put(x, 0, clip(end, canvas.width - x), Style.FAINT)
            return
        self._draw_versions(canvas, visible)
        canvas.put(0, 1 + len(visible), clip(end, canvas.width), Style.FAINT)
        if self._index >= 0:
            canvas.mark(0, 1 + self._index - top, canvas.width)

    def _draw_versions(self, canvas: Canvas, versions: Sequence[KeyVersion]) -> None:
        revisions = [(str(version.revision), Style.PLAIN) for version in versions]
        columns = [Column("BEFORE", revisions, 4)]
        changes = [version.change for version in versions]
        if any(change and change.time for change in changes):
            now = self._context.model.clock
            times = [
                (_short_time(each.time if each else None, now), Style.FAINT) for each in changes
            ]
            authors = [
                ((each.author if each else None) or UNKNOWN, Style.FAINT) for each in changes
            ]
            columns += [
                Column("TIME", times, 3),
                Column("AUTHOR", authors, 2, align_right=False, max_width=MAX_AUTHOR_WIDTH),
            ]
        columns = fit_columns(columns, canvas.width - MIN_PREVIEW_WIDTH - columns[-1].gap)
        value_width = canvas.width - sum(column.width + column.gap for column in columns)
        values = [_preview(version) for version in versions]
        columns.append(Column("VALUE", values, 1, align_right=False, max_width=value_width))
        draw_table(canvas, columns)


def _short_time(time: datetime | None, now: datetime) -> str:
    """Format a time in the zone of ``now``, with the date unless it is today."""
    if time is None:
        return UNKNOWN
    local = time.astimezone(now.tzinfo)
    return f"{local:%H:%M:%S}" if local.date() == now.date() else f"{local:%b %d %H:%M}"


def _preview(version: KeyVersion) -> Text:
    """Return the start of a version's value on one line."""
    if version.entry is None:
        return "deleted", Style.FAINT
    if is_encrypted(version.entry.value):
        return "encrypted", Style.FAINT
    start = version.entry.value[:PREVIEW_BYTES].decode(errors="backslashreplace")
    return " ".join(start.split()), Style.PLAIN
