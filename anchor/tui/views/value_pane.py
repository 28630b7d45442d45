"""Shows one key's value, and edits it with compare-and-swap.

The key's history is listed below the value. A version selected there is shown in its place.
"""

from __future__ import annotations

import math
from functools import partial
from typing import TYPE_CHECKING

from anchor.client.editing import EditConflictError
from anchor.conventions.effects import Effect
from anchor.conventions.text import is_encrypted
from anchor.conventions.units import format_short_size
from anchor.formats.syntax.checker import review_edit
from anchor.tui.canvas import Style
from anchor.tui.model.expiry import recheck_delay
from anchor.tui.outcome import find_out, may_have_happened
from anchor.tui.text import at_revision, clip, format_count
from anchor.tui.views.context import EditRequest
from anchor.tui.views.history_pane import HistoryPane
from anchor.tui.views.value_format import FORMATS, detect_format, format_value
from anchor.tui.widgets import ConfirmDialog, LineInput

if TYPE_CHECKING:
    from anchor.client import Entry
    from anchor.tui.canvas import Canvas
    from anchor.tui.model.client import DashboardClient, KeyState, KeyVersion
    from anchor.tui.model.expiry import KeyExpiry
    from anchor.tui.views.context import ViewContext
    from anchor.tui.widgets import Text

REREAD_SECONDS = 0.5
"""The minimum interval between reloads."""

PLAIN_TEXT_WARNING = "The value is encrypted, but your text would be stored without encryption"


class _Field(LineInput):
    """Edits a value of one line, and keeps its final line break."""

    def __init__(self, value: bytes) -> None:
        line = value.rstrip(b"\r\n")
        super().__init__(line.decode(errors="surrogateescape"))
        self.initial = value
        self._ending = value[len(line) :]
        self.is_saving = False
        self.was_sent = False
        """Whether a save has been applied, or may have been."""
        self.has_conflict = False

    @property
    def value(self) -> bytes:
        return self.text.encode() + self._ending


def _warning(key: bytes, original: bytes | None, shown: bytes, edited: bytes) -> str | None:
    """Return what the user must confirm. Text typed into ciphertext is plain text too."""
    if is_encrypted(shown):
        return None if edited == shown else PLAIN_TEXT_WARNING
    if is_encrypted(original or b""):
        return PLAIN_TEXT_WARNING
    return review_edit(key.decode(errors="replace"), original or b"", edited).warning


def _draw_conflict(canvas: Canvas, value: bytes) -> None:
    """Draw the other client's value, which the next save would overwrite."""
    canvas.put(0, 0, "stored now", Style.WARN)
    lines = format_value(value, detect_format(value), canvas.width)
    if len(lines) >= canvas.height:
        lines[canvas.height - 2 :] = ["… get prints all of it"]
    for y, line in enumerate(lines, 1):
        canvas.put(0, y, line)


class ValuePane:
    """Loads, displays and edits the value of the selected key, if there is one."""

    def __init__(self, context: ViewContext) -> None:
        self._context = context
        self._history = HistoryPane(context)
        self._key: bytes | None = None
        self.entry: Entry | None = None
        self._expiry: KeyExpiry | None = None
        self._read_at = 0.0
        self._recheck_at = math.inf  # when to reload the expiry
        self._read_count = 0
        self._message = ""
        self._format = ""
        self._format_entry: Entry | None = None
        self._format_is_manual = False
        self._top = 0
        self._field: _Field | None = None
        self._original: bytes | None = None  # the value that a save may replace
        self._has_changed = False
        self._reread_at = 0.0

    @property
    def is_editing(self) -> bool:
        """Whether key presses go to the field."""
        return self._field is not None

    @property
    def has_unsaved_text(self) -> bool:
        """Whether the text in the field has been changed."""
        return self._field is not None and self._field.value != self._field.initial

    @property
    def expires(self) -> bool:
        """Whether the key has a TTL or lease."""
        return self._expiry is not None

    def open(self, key: bytes | None) -> None:
        """Load and show the value of a key, or show nothing for None."""
        if key != self._key:
            self.entry, self._expiry, self._top, self._message = None, None, 0, ""
            self._format, self._format_is_manual, self._read_count = "", False, 0
            self._history.open(key)
        self._key = key
        self._has_changed = False
        if key is None:
            return

        def on_done(result: KeyState | Exception) -> None:
            if key != self._key:
                return
            if self.is_editing or self.shows_history:
                self._has_changed = True
                return
            now = self._context.model.now
            if isinstance(result, Exception):
                self._message = str(result)
                self._recheck_at = now + recheck_delay(0.0) if self._expiry else math.inf
                return
            self.entry, self._expiry = result
            self._read_at = now
            self._recheck_at = now + recheck_delay(
                self._expiry.seconds_left if self._expiry else math.inf
            )
            self._message = "" if self.entry else "There is no such key"
            self._read_count += 1

        self._context.tasks.run("value", lambda client: client.read_key(key), on_done, latest=True)

    def mark_changed(self) -> None:
        """Record that the value has changed."""
        self._has_changed = True

    @property
    def is_stale(self) -> bool:
        """Whether the value has changed and should be reloaded.

        It is not reloaded while it is being edited or an earlier version is shown, so that a save
        cannot overwrite a value that the user has not seen.
        """
        return self._has_changed and not self.is_editing and not self.shows_history

    def refresh_if_stale(self, now: float) -> None:
        """Reload the value if it has changed or its expiry needs checking."""
        if now >= self._recheck_at:
            self._recheck_at = math.inf
            self._has_changed = True
        if self.is_stale and now >= self._reread_at + REREAD_SECONDS:
            self._reread_at = now
            self.open(self._key)

    def scroll(self, rows: int) -> None:
        """Scroll the value by this many rows."""
        self._top = max(0, self._top + rows)

    def next_format(self) -> None:
        """Switch to the next display format: JSON, text or hex."""
        if self._format:
            self._format = FORMATS[(FORMATS.index(self._format) + 1) % len(FORMATS)]
            self._format_is_manual = True

    @property
    def has_history(self) -> bool:
        """Whether the key's history is available."""
        return self._history.is_available

    @property
    def shows_history(self) -> bool:
        """Whether an earlier value is shown."""
        return self._history.selected is not None

    def go_back(self) -> None:
        """Show the next older version."""
        self._history.go_back()
        self._top = 0

    def go_forward(self) -> None:
        """Show the next newer version."""
        self._history.go_forward()
        self._top = 0

    def show_current(self) -> None:
        """Show the current version."""
        self._history.select_current()
        self._top = 0

    def edit(self, *, in_editor: bool) -> None:
        """Edit the displayed version: one printable line in a field, anything else in an editor."""
        entry = self._history.selected_entry if self.shows_history else self.entry
        if entry is None or not self._history.is_complete or not self._context.may_write():
            return
        self._original = self.entry.value if self.entry else None
        field = _Field(entry.value)
        if in_editor or not field.text.isprintable():
            if is_encrypted(entry.value) or is_encrypted(self._original or b""):
                advice = "The value is encrypted; use anchor.pyz edit with --recipient"
                self._context.notify(advice, Style.WARN)
                return
            self._context.edit_request = EditRequest(entry.key, self._original, entry.value)
            self.mark_changed()
        else:
            self._field = field
        self.show_current()

    def press(self, key: str) -> None:
        """Handle a key press in the field. It stays open while a save is under way."""
        if (field := self._field) is None:
            return
        if key in {"ctrl-s", "esc"} and field.is_saving:
            self._context.notify("The save is under way, and cannot be canceled", Style.WARN)
        elif key == "ctrl-s" and field.value != self._original:
            self._save(field, is_confirmed=False)
        elif key == "esc" and self.has_unsaved_text:
            self._context.confirm(ConfirmDialog("Discard your changes?", [], "yes", self._cancel))
        elif key in {"ctrl-s", "esc"}:
            self._cancel()
        elif not field.press(key):
            self._context.notify("Ctrl-S saves. For tabs or more lines, cancel and press E")

    def _cancel(self) -> None:
        if self._field is not None and self._field.was_sent:
            self.open(self._key)
        else:
            self._context.notify(Effect.NONE.phrase("changed").capitalize())
        self._field = None

    def _save(self, field: _Field, *, is_confirmed: bool) -> None:
        key, original, edited = self._key, self._original, field.value
        if key is None:
            return

        def save(client: DashboardClient) -> int | str:
            """Return the revision, or the warning that the user must confirm first."""
            warning = None if is_confirmed else _warning(key, original, field.initial, edited)
            return warning or client.save(key, original, edited)

        def on_done(result: int | str | Exception) -> None:
            field.is_saving = False
            if isinstance(result, int):
                self._context.notify(at_revision("Saved", result), Style.GOOD)
                self._original, field.was_sent, field.has_conflict = edited, True, False
                self._field = None if field.value == edited else field
                self.open(self._key)
            elif isinstance(result, str):
                self._ask(field, result)
            elif isinstance(result, EditConflictError):
                self._original, field.has_conflict = result.value, True
                action = "deleted" if result.value is None else "changed"
                self._context.notify(
                    f"Another client {action} it, so {Effect.NONE.phrase('saved')}. "
                    "Ctrl-S again overwrites, Esc cancels", Style.WARN,
                )  # fmt: skip
            elif may_have_happened(result):
                field.was_sent = True
                find_out(self._context, key, edited)
            else:
                self._context.notify(f"Not saved: {result}", Style.BAD)

        field.is_saving = True
        self._context.tasks.run("save", save, on_done)

    def _ask(self, field: _Field, warning: str) -> None:
        save = partial(self._save, field, is_confirmed=True)
        self._context.confirm(
            ConfirmDialog("Save it anyway?", [(warning, Style.WARN)], "yes", save)
        )

    def draw(self, canvas: Canvas) -> None:
        """Draw the key, its metadata, its value and its history."""
        if self._key is None:
            return
        name = self._key.decode(errors="backslashreplace")
        canvas.put(0, 0, clip(name, canvas.width), Style.STRONG)
        if self._field is not None:
            canvas.put(0, 1, "editing", Style.WARN)
            self._field.draw(canvas, 2)
            if self._field.has_conflict and self._original is not None:
                _draw_conflict(canvas.part(0, 4, canvas.width, canvas.height - 4), self._original)
            return
        if self._read_count:
            self._history.update(self.entry, self._read_count)
        entry = self._history.selected_entry if self.shows_history else self.entry
        top = 1
        for text, style in self._metadata(entry, canvas.width):
            canvas.put(0, top, clip(text, canvas.width), style)
            top += 1
        history_rows = self._history.rows_in(canvas.height - top)
        end = canvas.height - history_rows
        self._history.draw(canvas.part(0, end, canvas.width, history_rows))
        if entry is not None:
            rows = end - top - (history_rows > 0)
            self._draw_value(canvas.part(0, top, canvas.width, rows), entry)

    def _metadata(self, entry: Entry | None, width: int) -> list[Text]:
        """Return the metadata lines for the displayed version."""
        version = self._history.selected
        if entry is None:
            metadata = [("deleted" if version else self._message or "reading…", Style.FAINT)]
        else:
            size_bytes = version.size_bytes if version else len(entry.value)
            content = f"{self._format_for(entry)}  {format_short_size(size_bytes)}"
            count, index = format_count(entry.version), format_count(entry.mod_index)
            metadata = [(f"{content}  version {count}  index {index}", Style.FAINT)]
            if is_encrypted(entry.value):
                metadata.append(("encrypted: this is the ciphertext", Style.ACCENT))
        if version is None and self._expiry is not None:
            expiry = self._expiry.after(self._context.model.now - self._read_at)
            metadata.append((str(expiry), Style.FAINT))
        if version is not None:
            metadata.append((f"as of revision {version.revision}", Style.WARN))
        elif entry is not None and self.has_history:
            changed = f"revision {entry.mod_revision}"
            created = f"created at {entry.create_revision}"
            one_line = f"{changed}  {created}"  # revisions can be long after a restore
            lines = [one_line] if len(one_line) <= width else [changed, created]
            metadata += [(line, Style.FAINT) for line in lines]
        elif self._history.deleted_at:
            deleted_at = self._history.deleted_at
            metadata.append((f"deleted at revision {deleted_at}", Style.FAINT))
        return metadata + self._attribution(version or self._history.current, entry)

    def _attribution(self, version: KeyVersion | None, entry: Entry | None) -> list[Text]:
        """Return the lines with the time, author and message of the displayed version."""
        change = version.change if version else None
        if change is None or change.time is None:
            return []
        is_shown = change.revision == entry.mod_revision if entry else change.type != "put"
        if not is_shown:
            return []  # the history of a new value is still being read
        time = change.time.astimezone(self._context.model.clock.tzinfo)
        author = f" by {change.author}" if change.author else ""
        lines = [f"{time:%Y-%m-%d %H:%M:%S}{author}", change.message]
        return [(line, Style.FAINT) for line in lines if line]

    def _format_for(self, entry: Entry) -> str:
        if entry is not self._format_entry and not self._format_is_manual:
            self._format, self._format_entry = detect_format(entry.value), entry
        return self._format

    def _draw_value(self, canvas: Canvas, entry: Entry) -> None:
        lines = format_value(entry.value, self._format, canvas.width)
        self._top = max(0, min(self._top, len(lines) - canvas.height))
        for y, line in enumerate(lines[self._top : self._top + canvas.height]):
            canvas.put(0, y, line)
