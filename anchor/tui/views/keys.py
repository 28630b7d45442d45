"""The keys screen: a tree of prefixes on the left and the selected value on the right."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.conventions.units import format_short_duration, format_short_size
from anchor.tui.canvas import Style
from anchor.tui.outcome import find_out, may_have_happened
from anchor.tui.text import at_revision, clip
from anchor.tui.views.key_list import DELIMITER, KeyList, parent_of
from anchor.tui.views.value_pane import ValuePane
from anchor.tui.widgets import SCROLL_STEPS, TWO_COLUMN_WIDTH, ConfirmDialog, LineInput, halves

if TYPE_CHECKING:
    from anchor.client import ListedKey
    from anchor.tui.canvas import Canvas
    from anchor.tui.model.client import DashboardClient
    from anchor.tui.model.watcher import KeysChanged
    from anchor.tui.views.context import Hint, ViewContext

HEADING_ROWS = 2
SIZE_CELLS = 10
"""The width reserved for value sizes, so that the column before them is aligned."""


class KeysView:
    """Browses keys like files: a prefix that ends in a slash opens like a directory."""

    def __init__(self, context: ViewContext) -> None:
        self._context = context
        self._key_list = KeyList(context)
        self._value = ValuePane(context)
        self._filter: LineInput | None = None
        self._value_has_focus = False  # whether key presses scroll the value
        self._is_open = False
        self._shown_key: bytes | None = None

    def open(self, prefix: bytes, key: bytes | None = None) -> None:
        """List a prefix, and optionally show one key's value."""
        self._is_open = True
        self._value_has_focus = key is not None
        self._key_list.open(prefix, key)
        if key is not None:
            self._shown_key = key
            self._value.open(key)

    def refresh(self) -> None:
        """Reload the list and the value."""
        self._key_list.reload()
        if self._shown_key is not None and not self._value.is_editing:
            self._value.open(self._shown_key)

    @property
    def prefix(self) -> bytes:
        """The prefix of the listed keys."""
        return self._key_list.prefix

    @property
    def is_stale(self) -> bool:
        """Whether something has changed since it was loaded."""
        return self._key_list.has_changed or self._value.is_stale

    @property
    def is_editing(self) -> bool:
        """Whether a value is being edited."""
        return self._value.is_editing

    @property
    def has_unsaved_text(self) -> bool:
        """Whether that value has been changed."""
        return self._value.has_unsaved_text

    def on_keys_changed(self, changed: KeysChanged) -> None:
        """Record that keys have changed; they are reloaded before the next frame."""
        if changed.prefix != self.prefix:
            return
        self._key_list.mark_changed(changed.keys or ())
        if changed.keys is None or self._shown_key in changed.keys:
            self._value.mark_changed()

    def press(self, key: str) -> bool:
        if self._value.is_editing:
            self._value.press(key)
            return True
        if self._filter is not None:
            self._type(self._filter, key)
            return True
        return self._act(key) or self._move(key)

    def _act(self, key: str) -> bool:
        match key:
            case "/":
                self._filter, self._value_has_focus = LineInput(), False
                self._search("")
            case "b":
                self._value.go_back()
                self._value_has_focus = self._value.shows_history or self._value_has_focus
            case "a":
                self._value.go_forward()
            case "v":
                self._value.next_format()
            case "e" | "E":
                self._value.edit(in_editor=key == "E")
                self._value_has_focus = self._value.is_editing or self._value_has_focus
            case "d" | "delete":
                self._delete()
            case _:
                return False
        return True

    def _move(self, key: str) -> bool:
        key_list = self._key_list
        if key in {"esc", "left", "h", "backspace"}:
            if self._value.shows_history:
                self._value.show_current()
            elif self._value_has_focus:
                self._value_has_focus = False
            elif key_list.search:
                self._search("")
            elif key_list.prefix:
                key_list.open(parent_of(key_list.prefix), key_list.prefix)
            else:
                return False
            return True
        if self._value_has_focus:
            self._value.scroll(SCROLL_STEPS.get(key, 0))
            return key in SCROLL_STEPS
        if key in {"enter", "right", "l"}:
            self._enter()
            return True
        return key_list.cursor.press(key, len(key_list.entries))

    def _enter(self) -> None:
        current = self._key_list.current
        if current is not None and current.is_prefix:
            self._key_list.open(current.key)
            self._key_list.cursor.row = 0
        elif current is not None:
            self._value_has_focus = True

    def _type(self, line: LineInput, key: str) -> None:
        if key == "enter":
            self._filter = None
        elif key == "esc":
            self._filter = None
            self._search("")
        elif line.press(key):
            self._search(line.text)

    def _search(self, text: str) -> None:
        search = text.encode(errors="surrogateescape")
        if search != self._key_list.search:
            self._is_open = True
            self._key_list.cursor.row = 0
            self._key_list.open(self.prefix, search=search)

    def _delete(self) -> None:
        entry = self._value.entry
        if entry is None or not self._context.may_write():
            return
        name = entry.key.decode(errors="backslashreplace")

        def delete(client: DashboardClient) -> int | None:
            return client.delete_key(entry.key, entry.mod_index)

        def on_done(result: int | Exception | None) -> None:
            if may_have_happened(result):
                find_out(self._context, entry.key, None)
            elif isinstance(result, Exception):
                self._context.notify(f"Not deleted: {result}", Style.BAD)
            else:
                self._context.notify(at_revision(f"{name} is deleted", result or 0), Style.GOOD)
            self._value_has_focus = False
            self.refresh()

        size = format_short_size(len(entry.value))
        consequence = f"This deletes {size}, unless the key has changed meanwhile"
        if self._value.expires:
            consequence += ". It has a TTL or lease, so undo cannot bring it back"
        dialog = ConfirmDialog(
            f"Delete {name}?", [(consequence, Style.WARN)], "yes",
            lambda: self._context.tasks.run("save", delete, on_done),
        )  # fmt: skip
        self._context.confirm(dialog)

    def click(self, _x: int, y: int) -> None:
        """Move the cursor to the clicked key, or open it if the cursor is already there."""
        index = self._key_list.cursor.top + y - HEADING_ROWS
        if y < HEADING_ROWS or index >= len(self._key_list.entries):
            return
        self._value_has_focus = False
        if index == self._key_list.cursor.row:
            self._enter()
        self._key_list.cursor.row = index

    def hints(self) -> list[Hint]:
        if self._value.is_editing:
            return [("Ctrl-S", "save"), ("Esc", "cancel")]
        if self._filter is not None:
            return [("↵", "keep"), ("Esc", "all keys")]
        if self._value.shows_history:
            return [("b a", "before, after"), ("Esc", "now"), ("v", "format"), ("e", "edit")]
        for_value = [("v", "format"), ("e", "edit"), ("d", "delete")]
        if self._value_has_focus:
            before = [("b", "before")] if self._value.has_history else []
            return [("Esc", "back"), *before, *for_value]
        back = [("Esc", "back")] if self.prefix or self._key_list.search else []
        return [("↵", "open"), *back, ("/", "find"), *for_value]

    def draw(self, canvas: Canvas) -> None:
        """Draw the list and the value side by side, or only one of them on a narrow terminal."""
        if not self._is_open:
            self.open(b"")
        self._key_list.prefetch()
        if not self._context.model.is_paused:
            self._key_list.refresh_if_stale(self._context.model.now)
            self._value.refresh_if_stale(self._context.model.now)
        self._follow_cursor()
        if canvas.width >= TWO_COLUMN_WIDTH:
            left, right = halves(canvas)
            self._draw_keys(left)
            self._value.draw(right)
        elif self._value_has_focus:
            self._value.draw(canvas)
        else:
            self._draw_keys(canvas)

    def _follow_cursor(self) -> None:
        """Load the value of the key under the cursor."""
        if self._value_has_focus or (self._key_list.is_loading and not self._key_list.search):
            return
        current = self._key_list.current
        key = current.key if current is not None and not current.is_prefix else None
        if key != self._shown_key:
            self._shown_key = key
            self._value.open(key)

    def _draw_keys(self, canvas: Canvas) -> None:
        key_list = self._key_list
        x = canvas.put(0, 0, "KEYS", Style.FAINT) + 2
        prefix_text = key_list.prefix.decode(errors="backslashreplace")
        canvas.put(x, 0, clip(prefix_text, canvas.width - x), Style.STRONG)
        if self._filter is not None:
            self._filter.draw(canvas, 1, "/")
        elif key_list.search:
            search = key_list.search.decode(errors="backslashreplace")
            canvas.put(0, 1, clip(f"/{search}", canvas.width), Style.STRONG)
        rows = canvas.part(0, HEADING_ROWS, canvas.width, canvas.height - HEADING_ROWS)
        if not key_list.entries:
            nothing = (
                "No key here contains this text" if key_list.search else "There are no keys here"
            )
            text = key_list.error or (nothing if key_list.is_complete else "reading…")
            rows.put(0, 0, clip(text, rows.width), Style.FAINT)
            return
        visible = key_list.cursor.window(len(key_list.entries), rows.height)
        for y, index in enumerate(visible):
            self._draw_key(rows, y, key_list.entries[index])
        rows.mark(0, key_list.cursor.row - visible.start, rows.width)

    def _draw_key(self, canvas: Canvas, y: int, entry: ListedKey) -> None:
        """Draw one key's row, without the parent prefix."""
        parent = parent_of(self._key_list.prefix + b"." + DELIMITER)
        name = entry.key[len(parent) :].decode(errors="backslashreplace")
        marker = self._key_list.mark_of(entry.key)
        if marker:
            canvas.put(0, y, marker, Style.ACCENT)
        if entry.is_prefix:
            if not marker:
                canvas.put(0, y, "▸", Style.FAINT)
            canvas.put(2, y, clip(name, canvas.width - 2), Style.ACCENT)
            return
        x = canvas.put_right(canvas.width, y, format_short_size(entry.size_bytes), Style.FAINT)
        seconds_left = self._key_list.seconds_left(entry)
        if seconds_left is not None:
            left = f"{format_short_duration(seconds_left)} left"
            x = canvas.put_right(canvas.width - SIZE_CELLS, y, left, Style.FAINT)
        canvas.put(2, y, clip(name, x - 3), Style.STRONG if marker else Style.PLAIN)
