"""Shows one key's value, and edits it with compare-and-swap.

The key's history is listed below the value. A version selected there is shown in its place.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from anchor.client import PreconditionFailed
from anchor.tui.model.ttl import again_after
from anchor.tui.views.history_pane import Past
from anchor.tui.widgets.canvas import Ink
from anchor.tui.widgets.editor import Editor
from anchor.tui.widgets.text import clip, count, size, span
from anchor.tui.widgets.value_format import FORMS, form_of, lines_of

if TYPE_CHECKING:
    from anchor.client import Client, Entry
    from anchor.tui.model.client import DashboardClient, Look
    from anchor.tui.model.revision_times import Ages
    from anchor.tui.model.ttl import Ending
    from anchor.tui.views.context import Desk
    from anchor.tui.widgets.canvas import Picture
    from anchor.tui.widgets.table import Text

REREAD_SECONDS = 0.5
"""The minimum interval between reloads."""


class ValuePane:
    """Loads, displays and edits the value of the selected key, if there is one."""

    def __init__(self, desk: Desk, ages: Ages) -> None:
        self._desk = desk
        self._ages = ages
        self._past = Past(desk, ages)
        self._key: bytes | None = None
        self._entry: Entry | None = None
        self._ending: Ending | None = None
        self._looked_at = 0.0
        self._again_at = math.inf  # when to reload the expiry
        self._looks = 0
        self._trouble = ""
        self._form = ""
        self._form_is_of: Entry | None = None
        self._has_chosen_form = False
        self._top = 0
        self._editor: Editor | None = None
        self._expected = 0  # the mod_index that a save must match
        self._has_changed = False
        self._reread_at = 0.0

    @property
    def is_editing(self) -> bool:
        """Whether key presses go to the editor."""
        return self._editor is not None

    @property
    def entry(self) -> Entry | None:
        return self._entry

    def open(self, key: bytes | None) -> None:
        """Load and show the value of a key, or show nothing for None."""
        if key != self._key:
            self._entry, self._ending, self._top, self._trouble = None, None, 0, ""
            self._form, self._has_chosen_form, self._looks = "", False, 0
            self._past.open(key)
        self._key = key
        self._has_changed = False
        if key is None:
            return

        def read(client: DashboardClient) -> Look:
            return client.look(key)

        def take(found: Look | Exception) -> None:
            if key != self._key:
                return
            if self.is_editing or self.is_looking_back:
                self._has_changed = True
                return
            now = self._desk.report.now
            if isinstance(found, Exception):
                self._trouble = str(found)
                self._again_at = now + again_after(0.0) if self._ending else math.inf
                return
            self._entry, self._ending = found
            self._looked_at = now
            self._again_at = now + again_after(
                self._ending.seconds_left if self._ending else math.inf
            )
            self._trouble = "" if self._entry else "There is no such key"
            self._looks += 1

        self._desk.errands.run("value", read, take, latest=True)

    def note(self) -> None:
        """Record that the value has changed."""
        self._has_changed = True

    @property
    def is_behind(self) -> bool:
        """Whether the value has changed and should be reloaded.

        It is not reloaded while it is being edited or an earlier version is shown, so that a save
        cannot overwrite a value that the user has not seen.
        """
        return self._has_changed and not self.is_editing and not self.is_looking_back

    def keep_up(self, now: float) -> None:
        """Reload the value if it has changed or its expiry needs checking."""
        if now >= self._again_at:
            self._again_at = math.inf
            self._has_changed = True
        if self.is_behind and now >= self._reread_at + REREAD_SECONDS:
            self._reread_at = now
            self.open(self._key)

    def scroll(self, rows: int) -> None:
        """Scroll the value by this many rows."""
        self._top = max(0, self._top + rows)

    def change_form(self) -> None:
        """Switch to the next display format: JSON, text or hex."""
        if self._form:
            self._form = FORMS[(FORMS.index(self._form) + 1) % len(FORMS)]
            self._has_chosen_form = True

    # ----------------------------------------------------------------- history

    @property
    def has_past(self) -> bool:
        """Whether the key's history is available."""
        return self._past.is_told

    @property
    def is_looking_back(self) -> bool:
        """Whether an earlier value is shown."""
        return self._past.shown is not None

    def go_back(self) -> None:
        """Show the next older version."""
        self._past.go_back()
        self._top = 0

    def go_forward(self) -> None:
        """Show the next newer version."""
        self._past.go_forward()
        self._top = 0

    def return_to_now(self) -> None:
        """Show the current version."""
        self._past.return_to_now()
        self._top = 0

    # ----------------------------------------------------------------- editing

    def edit(self) -> None:
        """Start editing the displayed value if it is text. This can restore an earlier version."""
        entry = self._past.shown_entry if self.is_looking_back else self._entry
        if entry is None or not self._past.is_whole or not self._desk.may_write():
            return
        try:
            text = entry.value.decode()
        except UnicodeDecodeError:
            self._desk.say("This value is not text and cannot be edited here", Ink.WARN)
            return
        self._editor = Editor(text)
        self._expected = self._entry.mod_index if self._entry else 0
        self.return_to_now()

    def press(self, key: str) -> None:
        """Handle a key press in the editor."""
        if self._editor is None:
            return
        if key == "ctrl-s":
            self._save(self._editor.text)
        elif key == "esc":
            self._editor = None
            self._desk.say("Nothing was changed")
        else:
            self._editor.press(key)

    def _save(self, text: str) -> None:
        key, expected = self._key, self._expected
        if key is None:
            return

        def write(client: Client) -> int:
            return client.put_if(key, text, expected)

        def take(saved: int | Exception) -> None:
            if isinstance(saved, PreconditionFailed):
                self._expected = saved.mod_index or 0
                what = "deleted" if saved.mod_index is None else "changed"
                self._desk.say(
                    f"Another client {what} it, so nothing was saved. "
                    "Ctrl-S again overwrites, Esc cancels", Ink.WARN,
                )  # fmt: skip
            elif isinstance(saved, Exception):
                self._desk.say(f"Not saved: {saved}", Ink.BAD)
            else:
                self._expected = saved
                if self._editor is not None and self._editor.text == text:  # nothing typed since
                    self._editor = None
                self._desk.say(f"Saved at index {count(saved)}", Ink.GOOD)
                self.open(key)

        self._desk.errands.run("save", write, take)

    # ----------------------------------------------------------------- drawing

    def draw(self, picture: Picture) -> None:
        """Draw the key, its metadata, its value and its history."""
        if self._key is None:
            return
        name = self._key.decode(errors="backslashreplace")
        picture.put(0, 0, clip(name, picture.width), Ink.STRONG)
        if self._editor is not None:
            picture.put(0, 1, "editing", Ink.WARN)
            self._editor.draw(picture.part(0, 2, picture.width, picture.height - 2))
            return
        if self._looks:
            self._past.follow(self._entry, self._looks)
        entry = self._past.shown_entry if self.is_looking_back else self._entry
        top = 1
        for text, ink in self._facts(entry, picture.width):
            picture.put(0, top, clip(text, picture.width), ink)
            top += 1
        past_rows = self._past.rows_in(picture.height - top)
        end = picture.height - past_rows
        self._past.draw(picture.part(0, end, picture.width, past_rows))
        if entry is not None:
            rows = end - top - (past_rows > 0)
            self._draw_value(picture.part(0, top, picture.width, rows), entry)

    def _facts(self, entry: Entry | None, width: int) -> list[Text]:
        """Return the metadata lines for the displayed version."""
        stage = self._past.shown
        if entry is None:
            facts = [("deleted" if stage else self._trouble or "reading…", Ink.FAINT)]
        else:
            size_bytes = stage.size_bytes if stage else len(entry.value)
            numbers = f"version {count(entry.version)}  index {count(entry.mod_index)}"
            facts = [(f"{self._form_for(entry)}  {size(size_bytes)}  {numbers}", Ink.FAINT)]
        if stage is None and self._ending is not None:
            ending = self._ending.after(self._desk.report.now - self._looked_at)
            facts.append((str(ending), Ink.FAINT))
        if stage is not None:
            facts.append((f"as of {self._moment(stage.revision)}", Ink.WARN))
        elif entry is not None and self.has_past:
            changed = self._moment(entry.mod_revision)
            made = f"created at {count(entry.create_revision)}"
            whole = f"{changed}  {made}"  # revisions can be long after a restore
            lines = [whole] if len(whole) <= width else [changed, made]
            facts += [(line, Ink.FAINT) for line in lines]
        elif self._past.deleted_at:
            facts.append((f"deleted at {self._moment(self._past.deleted_at)}", Ink.FAINT))
        return facts

    def _moment(self, revision: int) -> str:
        """Format a revision, with its age if that is known."""
        age = self._ages.of(revision, self._desk.report.now)
        return f"revision {count(revision)}" + ("" if age is None else f"  {span(age)} ago")

    def _form_for(self, entry: Entry) -> str:
        if entry is not self._form_is_of and not self._has_chosen_form:
            self._form, self._form_is_of = form_of(entry.value), entry
        return self._form

    def _draw_value(self, picture: Picture, entry: Entry) -> None:
        lines = lines_of(entry.value, self._form, picture.width)
        self._top = max(0, min(self._top, len(lines) - picture.height))
        for y, line in enumerate(lines[self._top : self._top + picture.height]):
            picture.put(0, y, line)
