"""The list of a key's earlier versions, newest first, shown below its value."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.tui.model.key_history import End, Stage, Stretch, read_back, read_from_now, stage_of
from anchor.tui.widgets.canvas import Ink
from anchor.tui.widgets.table import Column, draw_table
from anchor.tui.widgets.text import clip, count, span

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.client import Client, Entry
    from anchor.tui.model.client import DashboardClient
    from anchor.tui.model.revision_times import Ages
    from anchor.tui.views.context import Desk
    from anchor.tui.widgets.canvas import Picture
    from anchor.tui.widgets.table import Text

AGAIN = -1
"""A read number that never occurs, which forces the next ``update`` to reload."""

AHEAD_STAGES = 3
STAGES_MAX = 1000
"""The versions kept in memory. Older ones are read again on demand."""

PREVIEW_BYTES = 200


class Past:
    """Loads a key's history one page at a time, as far back as the user goes."""

    def __init__(self, desk: Desk, ages: Ages) -> None:
        self._desk = desk
        self._ages = ages
        self._readings = 0  # only the latest request's result is used
        self.open(None)

    def open(self, key: bytes | None) -> None:
        """Reset the pane for another key."""
        self._key = key or b""
        self._followed = 0  # the value pane's read that this history reflects
        self._now: Stage | None = None  # the version that this read found
        self._stages: list[Stage] = []  # consecutive earlier versions, newest first
        self._end = End.MORE
        self._is_reading = False
        self._at = -1  # the selected version; -1 is the current one
        self._whole: Entry | None = None  # its full entry, if the list holds a truncated value

    @property
    def is_told(self) -> bool:
        """Whether there is a history to show. An older cluster has no revisions."""
        return self._followed != 0

    @property
    def deleted_at(self) -> int:
        """The revision at which a missing key was deleted, or 0 if that is unknown."""
        return self._now.revision if self._now and self._now.entry is None else 0

    @property
    def shown(self) -> Stage | None:
        """The selected earlier version, or None if the current one is selected."""
        return self._stages[self._at] if self._at >= 0 else None

    @property
    def shown_entry(self) -> Entry | None:
        """The selected version's entry, as far as it is loaded; None for a deletion."""
        return self._whole or (self.shown.entry if self.shown else None)

    @property
    def is_whole(self) -> bool:
        """Whether the selected version's value is fully loaded."""
        return self.shown is None or self.shown.is_whole or self._whole is not None

    # ----------------------------------------------------------------- reading

    def follow(self, entry: Entry | None, look: int) -> None:
        """Update the history from the key's current entry, found by read ``read_number``.

        Nothing changes while an earlier version is selected, so that the list does not move.
        """
        if self._at >= 0 or not self._ages.are_known or look == self._followed:
            return
        self._followed = look
        key, before = self._key, self._now
        now = None if entry is None else stage_of(entry)
        if now is not None and before is not None and now.revision == before.revision:
            return

        def take(found: Stretch) -> None:
            if self._at >= 0:
                self._followed = AGAIN
                return
            self._now, *stages = found.stages
            if found.end is not End.KNOWN or before is None:
                self._stages, self._end = stages, found.end
            elif before.revision != self._now.revision:
                self._stages[:0] = [*stages, before]
            if len(self._stages) > STAGES_MAX:
                del self._stages[STAGES_MAX:]
                self._end = End.MORE

        self._read(lambda client: read_from_now(client, key, now, before), take)

    def _read_on(self) -> None:
        """Load the page before the oldest loaded version."""
        key, oldest = self._key, self._stages[-1]

        def take(found: Stretch) -> None:
            self._stages += found.stages
            self._end = found.end

        self._read(lambda client: read_back(client, key, oldest.revision), take)

    def _read(
        self, job: Callable[[DashboardClient], Stretch], then: Callable[[Stretch], None]
    ) -> None:
        self._readings += 1
        self._is_reading = True
        reading = self._key, self._readings

        def take(found: Stretch | Exception) -> None:
            if reading != (self._key, self._readings):
                return
            self._is_reading = False
            if not isinstance(found, Exception):
                then(found)
                return
            self._followed = AGAIN
            if self._at >= 0:
                self._desk.say(f"Cannot read the history: {found}", Ink.WARN)

        self._desk.errands.run("history", job, take, latest=True)

    # ----------------------------------------------------------------- navigation

    def go_back(self) -> None:
        """Select the next older version."""
        if self._at + 1 < len(self._stages):
            self._look_at(self._at + 1)
        elif self.is_told and self._end is not End.MORE:
            self._desk.say(f"Before that {self._end.value}")
        is_near_end = self._at + AHEAD_STAGES >= len(self._stages)
        if is_near_end and self._stages and self._end is End.MORE and not self._is_reading:
            self._read_on()

    def go_forward(self) -> None:
        """Select the next newer version."""
        if self._at >= 0:
            self._look_at(self._at - 1)

    def return_to_now(self) -> None:
        """Select the current version."""
        self._look_at(-1)

    def _look_at(self, at: int) -> None:
        self._at = at
        self._whole = None
        key, stage = self._key, self.shown
        if stage is None or stage.is_whole:
            return

        def read(client: Client) -> Entry | None:
            return client.entry(key, revision=stage.revision)

        def take(entry: Entry | Exception | None) -> None:
            if self.shown is not stage:
                return
            if isinstance(entry, Exception):
                self._desk.say(f"Only the start of the value is loaded: {entry}", Ink.WARN)
            else:
                self._whole = entry

        self._desk.errands.run("version", read, take, latest=True)

    # ----------------------------------------------------------------- drawing

    def rows_in(self, height: int) -> int:
        """Return how many of ``height`` rows the list needs: at most a third."""
        if not self.is_told:
            return 0
        return min(len(self._stages) + 2, max(2, height // 3)) if self._stages else 1

    def draw(self, picture: Picture) -> None:
        """Draw the versions, scrolled so that the selected one is visible."""
        end = "reading…" if self._is_reading else "…" if self._end is End.MORE else self._end.value
        rows = picture.height - 1
        top = max(0, min(self._at - rows // 2, len(self._stages) + 1 - rows))
        shown = self._stages[top : top + rows]
        if not shown:
            x = picture.put(0, 0, "BEFORE", Ink.FAINT) + 2
            picture.put(x, 0, clip(end, picture.width - x), Ink.FAINT)
            return
        self._draw_stages(picture, shown)
        picture.put(0, 1 + len(shown), clip(end, picture.width), Ink.FAINT)
        if self._at >= 0:
            picture.mark(0, 1 + self._at - top, picture.width)

    def _draw_stages(self, picture: Picture, stages: Sequence[Stage]) -> None:
        now = self._desk.report.now
        ages = [self._ages.of(stage.revision, now) for stage in stages]
        columns = [Column("BEFORE", [(count(stage.revision), Ink.PLAIN) for stage in stages], 3)]
        if any(age is not None for age in ages):
            columns.append(Column("AGE", [(span(age), Ink.FAINT) for age in ages], 2))
        room = picture.width - sum(column.width + column.gap for column in columns)
        values = [_in_one_line(stage) for stage in stages]
        columns.append(Column("VALUE", values, 1, to_the_right=False, widest=room))
        draw_table(picture, columns)


def _in_one_line(stage: Stage) -> Text:
    """Return the start of a version's value on one line."""
    if stage.entry is None:
        return "deleted", Ink.FAINT
    beginning = stage.entry.value[:PREVIEW_BYTES].decode(errors="backslashreplace")
    return " ".join(beginning.split()), Ink.PLAIN
