"""The keys screen: a tree of prefixes on the left and the selected value on the right."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.tui.model.revision_times import Ages
from anchor.tui.views.key_list import DELIMITER, Listing, parent_of
from anchor.tui.views.overview_panels import ROOMY, halves
from anchor.tui.views.value_pane import ValuePane
from anchor.tui.widgets.canvas import Ink
from anchor.tui.widgets.confirm import Question
from anchor.tui.widgets.line_input import Line
from anchor.tui.widgets.text import clip, size, span

if TYPE_CHECKING:
    from anchor.client import Client, ListedKey
    from anchor.tui.model.watcher import Changed
    from anchor.tui.views.context import Desk, Hint
    from anchor.tui.widgets.canvas import Picture

HEADING_ROWS = 2
SIZE_CELLS = 10
"""The width reserved for value sizes, so that the column before them is aligned."""


class KeysView:
    """Browses keys like files: a prefix that ends in a slash opens like a directory."""

    def __init__(self, desk: Desk) -> None:
        self._desk = desk
        self._listing = Listing(desk)
        self._ages = Ages()
        self._value = ValuePane(desk, self._ages)
        self._filter: Line | None = None
        self._base = b""  # the prefix at which the filter was started
        self._reads_value = False  # whether key presses scroll the value
        self._is_open = False
        self._shown_key: bytes | None = None

    def open(self, prefix: bytes, key: bytes | None = None) -> None:
        """List a prefix, and optionally show one key's value."""
        self._is_open = True
        self._reads_value = key is not None
        self._listing.open(prefix, key)
        if key is not None:
            self._shown_key = key
            self._value.open(key)

    def refresh(self) -> None:
        """Reload the list and the value."""
        self._listing.reload()
        if self._shown_key is not None and not self._value.is_editing:
            self._value.open(self._shown_key)

    @property
    def prefix(self) -> bytes:
        """The prefix of the listed keys."""
        return self._listing.prefix

    @property
    def is_behind(self) -> bool:
        """Whether something has changed since it was loaded."""
        return self._listing.has_changed or self._value.is_behind

    def note(self, changed: Changed) -> None:
        """Record that keys have changed; they are reloaded before the next frame."""
        self._ages.note(changed.revision, self._desk.report.now)
        if changed.prefix != self.prefix or changed.keys == ():
            return
        self._listing.note(changed.keys or ())
        if changed.keys is None or self._shown_key in changed.keys:
            self._value.note()

    # ----------------------------------------------------------------- input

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
                self._filter, self._base = Line(), self._listing.prefix
            case "b":
                self._value.go_back()
                self._reads_value = self._value.is_looking_back or self._reads_value
            case "a":
                self._value.go_forward()
            case "v":
                self._value.change_form()
            case "e":
                self._value.edit()
                self._reads_value = self._value.is_editing or self._reads_value
            case "d" | "delete":
                self._delete()
            case _:
                return False
        return True

    def _move(self, key: str) -> bool:
        listing = self._listing
        if key in {"esc", "left", "h", "backspace"}:
            if self._value.is_looking_back:
                self._value.return_to_now()
            elif self._reads_value:
                self._reads_value = False
            elif listing.prefix:
                listing.open(parent_of(listing.prefix), listing.prefix)
            else:
                return False
            return True
        if self._reads_value:
            rows = {"j": 1, "down": 1, "k": -1, "up": -1, "pagedown": 10, "pageup": -10,
                    "g": -1 << 30, "home": -1 << 30, "G": 1 << 30, "end": 1 << 30}  # fmt: skip
            self._value.scroll(rows.get(key, 0))
            return key in rows
        if key in {"enter", "right", "l"}:
            self._enter()
            return True
        return listing.cursor.press(key, len(listing.entries))

    def _enter(self) -> None:
        current = self._listing.current
        if current is not None and current.is_prefix:
            self._listing.open(current.key)
            self._listing.cursor.at = 0
        elif current is not None:
            self._reads_value = True

    def _type(self, line: Line, key: str) -> None:
        if key == "enter":
            self._filter = None
        elif key == "esc":
            self._filter = None
            self._listing.open(self._base)
        elif line.press(key):
            self._listing.open(self._base + line.text.encode(errors="surrogateescape"))

    def _delete(self) -> None:
        entry = self._value.entry
        if entry is None or not self._desk.may_write():
            return
        name = entry.key.decode(errors="backslashreplace")

        def delete(client: Client) -> None:
            client.delete_if(entry.key, entry.mod_index)

        def take(failed: Exception | None) -> None:
            if failed:
                self._desk.say(f"Not deleted: {failed}", Ink.BAD)
            else:
                self._desk.say(f"{name} is deleted", Ink.GOOD)
            self._reads_value = False
            self.refresh()

        what = f"This deletes {size(len(entry.value))}, unless the key has changed meanwhile"
        question = Question(
            f"Delete {name}?", [(what, Ink.WARN)], "yes",
            lambda: self._desk.errands.run("save", delete, take),
        )  # fmt: skip
        self._desk.ask(question)

    def click(self, _x: int, y: int) -> None:
        """Move the cursor to the clicked key, or open it if the cursor is already there."""
        at = self._listing.cursor.top + y - HEADING_ROWS
        if y < HEADING_ROWS or at >= len(self._listing.entries) or self._value.is_editing:
            return
        self._reads_value = False
        if at == self._listing.cursor.at:
            self._enter()
        self._listing.cursor.at = at

    def hints(self) -> list[Hint]:
        if self._value.is_editing:
            return [("Ctrl-S", "save"), ("Esc", "cancel")]
        if self._filter is not None:
            return [("↵", "keep"), ("Esc", "all keys")]
        if self._value.is_looking_back:
            return [("b a", "before, after"), ("Esc", "now"), ("v", "form"), ("e", "edit")]
        if self._reads_value:
            before = [("b", "before")] if self._value.has_past else []
            return [("Esc", "back"), *before, ("v", "form"), ("e", "edit"), ("d", "delete")]
        back = [("Esc", "back")] if self._listing.prefix else []
        return [("↵", "open"), *back, ("/", "find"), ("v", "form"), ("e", "edit"), ("d", "delete")]

    # ----------------------------------------------------------------- drawing

    def draw(self, picture: Picture) -> None:
        """Draw the list and the value side by side, or only one of them on a narrow terminal."""
        if not self._is_open:
            self.open(b"")
        self._listing.look_ahead()
        if not self._desk.report.has_paused:
            self._listing.keep_up(self._desk.report.now)
            self._value.keep_up(self._desk.report.now)
        self._follow_cursor()
        if picture.width >= ROOMY:
            left, right = halves(picture)
            self._draw_keys(left)
            self._value.draw(right)
        elif self._reads_value:
            self._value.draw(picture)
        else:
            self._draw_keys(picture)

    def _follow_cursor(self) -> None:
        """Load the value of the key under the cursor."""
        if self._reads_value or self._listing.is_loading:
            return
        current = self._listing.current
        key = current.key if current is not None and not current.is_prefix else None
        if key != self._shown_key:
            self._shown_key = key
            self._value.open(key)

    def _draw_keys(self, picture: Picture) -> None:
        listing = self._listing
        x = picture.put(0, 0, "KEYS", Ink.FAINT) + 2
        if self._filter is None:
            where = listing.prefix.decode(errors="backslashreplace")
            picture.put(x, 0, clip(where, picture.width - x), Ink.STRONG)
        else:
            base = self._base.decode(errors="backslashreplace")
            self._filter.draw(picture.part(x, 0, picture.width - x, 1), 0, base)
        rows = picture.part(0, HEADING_ROWS, picture.width, picture.height - HEADING_ROWS)
        if not listing.entries:
            text = listing.error or ("reading…" if listing.is_loading else "There are no keys here")
            rows.put(0, 0, clip(text, rows.width), Ink.FAINT)
            return
        shown = listing.cursor.window(len(listing.entries), rows.height)
        for y, at in enumerate(shown):
            self._draw_key(rows, y, listing.entries[at])
        rows.mark(0, listing.cursor.at - shown.start, rows.width)

    def _draw_key(self, picture: Picture, y: int, entry: ListedKey) -> None:
        """Draw one key's row, without the parent prefix."""
        below = parent_of(self._listing.prefix + b"." + DELIMITER)
        name = entry.key[len(below) :].decode(errors="backslashreplace")
        sign = self._listing.mark_of(entry.key)
        if sign:
            picture.put(0, y, sign, Ink.ACCENT)
        if entry.is_prefix:
            if not sign:
                picture.put(0, y, "▸", Ink.FAINT)
            picture.put(2, y, clip(name, picture.width - 2), Ink.ACCENT)
            return
        x = picture.put_right(picture.width, y, size(entry.size_bytes), Ink.FAINT)
        seconds_left = self._listing.seconds_left(entry)
        if seconds_left is not None:
            left = f"{span(seconds_left)} left"
            x = picture.put_right(picture.width - SIZE_CELLS, y, left, Ink.FAINT)
        picture.put(2, y, clip(name, x - 3), Ink.STRONG if sign else Ink.PLAIN)
