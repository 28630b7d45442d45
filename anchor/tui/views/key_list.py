"""The keys below a prefix, read a page at a time as the cursor comes near the end.

Who hears that they change calls ``note``, and ``keep_up`` whenever they are drawn. Then what is on
the screen is read anew, with what follows left to be read when the cursor comes there. However many
keys change, that is one page, and not all the time.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from typing import TYPE_CHECKING

from anchor.tui.model.ttl import again_after
from anchor.tui.widgets.cursor import Cursor

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.client import Client, KeyPage, ListedKey
    from anchor.tui.views.context import Desk

PAGE_KEYS, PAGE_KEYS_MAX = 200, 1000
AHEAD_KEYS = 50
DELIMITER = b"/"

REREAD_SECONDS = 0.5
"""Keys that change all the time are not read more often than this."""

MARK_SECONDS = 3.0
NEW, CHANGED = "+", "•"


class Listing:
    """What is known to be there. ``prefix`` is what all of it begins with."""

    def __init__(self, desk: Desk) -> None:
        self._desk = desk
        self.prefix = b""
        self.entries: list[ListedKey] = []
        self.cursor = Cursor()
        self.error = ""
        self.is_complete = False
        self.is_loading = False
        self._after: bytes | None = None
        self._seek: bytes | None = None
        self._times_opened = 0
        self._is_rereading = False
        self._reread_at = 0.0
        self._sure_from = 0  # what is before may have changed since it was read
        self._told: set[bytes] | None = None  # what changed since; None: nothing did
        self._ends_at: dict[bytes, float] = {}  # by name, on the report's clock
        self._again_at = math.inf  # when to ask whether the first of them does
        # By name: the sign, and until when it stays; None: it was not drawn yet.
        self._marks: dict[bytes, tuple[str, float | None]] = {}

    @property
    def current(self) -> ListedKey | None:
        """What the cursor is on."""
        return self.entries[self.cursor.at] if 0 <= self.cursor.at < len(self.entries) else None

    def open(self, prefix: bytes, seek: bytes | None = None) -> None:
        """List what begins with this, the cursor on a key if it is among the first."""
        if prefix != self.prefix:
            self.entries = []
            self._marks.clear()
        self.prefix = prefix
        self._seek = seek
        self._after = None
        self.is_complete = False
        self.is_loading = False
        self._times_opened += 1
        self._sure_from = 0
        self._told = None
        self._load()

    def reload(self) -> None:
        """Read it anew, the cursor where it is."""
        self.open(self.prefix, self.current.key if self.current else None)

    def look_ahead(self) -> None:
        """Read the next page before the cursor comes to the end."""
        near = self.cursor.at >= len(self.entries) - AHEAD_KEYS
        if near and not self.is_complete and not self.is_loading and not self.error:
            self._load()

    def _load(self) -> None:
        self.is_loading = True
        prefix, after = self.prefix, self._after

        def read(client: Client) -> KeyPage:
            return client.keys(prefix, after=after, limit=PAGE_KEYS, delimiter=DELIMITER)

        def take(page: KeyPage | Exception) -> None:
            if (prefix, after) == (self.prefix, self._after):
                self._take(page)

        self._desk.errands.run("keys", read, take, latest=True)

    def _take(self, page: KeyPage | Exception) -> None:
        self.is_loading = False
        if isinstance(page, Exception):
            self.error = str(page)
            return
        self.error = ""
        if self._after is None:
            self.entries = []
            self._again_at = math.inf
        self._count_down(self.entries, page.entries)
        self.entries += page.entries
        self._after = page.next
        self.is_complete = page.next is None
        if self._seek is not None:
            keys = [entry.key for entry in self.entries]
            self.cursor.at = keys.index(self._seek) if self._seek in keys else 0
            self._seek = None
        self.cursor.at = max(0, min(self.cursor.at, len(self.entries) - 1))

    # ----------------------------------------------------------------- as they change

    @property
    def has_changed(self) -> bool:
        """Whether something did since it was read."""
        return self._told is not None

    def note(self, keys: Sequence[bytes]) -> None:
        """Take in that something changed: these keys, or others too."""
        self._told = self._told or set()
        for key in keys:
            end = key.find(DELIMITER, len(self.prefix))
            self._told.add(key if end < 0 else key[: end + len(DELIMITER)])

    def keep_up(self, now: float) -> None:
        """Read what is on the screen anew, if it may have changed."""
        self._marks = {
            key: (sign, until or now + MARK_SECONDS)
            for key, (sign, until) in self._marks.items()
            if until is None or until > now
        }
        is_old = self._told is not None or self.cursor.top < self._sure_from
        is_old = is_old or now >= self._again_at
        if not is_old or self._is_rereading or self.is_loading:
            return
        if now < self._reread_at + REREAD_SECONDS:
            return
        self._reread_at = now
        self._is_rereading = True
        told, self._told = self._told or set(), None
        prefix, start = self.prefix, max(0, self.cursor.top - AHEAD_KEYS)
        after = self.entries[start - 1].key if start else None
        limit = min(PAGE_KEYS_MAX, max(PAGE_KEYS, self.cursor.at - start + 2 * AHEAD_KEYS))
        times_opened = self._times_opened

        def read(client: Client) -> KeyPage:
            return client.keys(prefix, after=after, limit=limit, delimiter=DELIMITER)

        def take(page: KeyPage | Exception) -> None:
            self._is_rereading = False
            if isinstance(page, Exception):
                self.note(tuple(told))  # once more, later
            elif times_opened == self._times_opened:
                self._put(start, page, told)

        self._desk.errands.run("changes", read, take)

    def _put(self, start: int, page: KeyPage, told: set[bytes]) -> None:
        """Have these in the place of all from there on, the cursor and the screen on their keys."""
        entries, cursor = self.entries, self.cursor
        self._mark(entries[start:], page, told)
        at, top = (
            entries[row].key if row < len(entries) else b"" for row in (cursor.at, cursor.top)
        )
        self._again_at = math.inf
        self._count_down(entries[:start], page.entries)
        self.entries = [*entries[:start], *page.entries]
        self._after = page.next
        self.is_complete = page.next is None
        self.is_loading = False
        self.error = ""
        self._sure_from = start
        cursor.at = self._row_of(at)
        cursor.top = self._row_of(top) if cursor.top else 0

    def _count_down(self, kept: Sequence[ListedKey], read: Sequence[ListedKey]) -> None:
        """Remember when keys end that were read just now, and those that are kept."""
        now = self._desk.report.now
        before = self._ends_at
        self._ends_at = {
            entry.key: before[entry.key] for entry in kept if entry.seconds_left is not None
        }
        for entry in read:
            if entry.seconds_left is not None:
                self._ends_at[entry.key] = now + entry.seconds_left
                self._again_at = min(self._again_at, now + again_after(entry.seconds_left))

    def seconds_left(self, entry: ListedKey) -> float | None:
        """Say in how many seconds a key ends; None if it stays."""
        if entry.seconds_left is None:
            return None
        return self._ends_at[entry.key] - self._desk.report.now

    def _mark(self, before: Sequence[ListedKey], page: KeyPage, told: set[bytes]) -> None:
        """Remember for a moment what is new, and what is not as it was."""
        known = {entry.key: entry for entry in before}
        last = before[-1].key if before else b""
        for entry in page.entries:
            if entry.key not in known:
                if self.is_complete or entry.key < last:  # else it was only not read yet
                    self._marks[entry.key] = NEW, None
            elif entry != known[entry.key] or entry.key in told:
                self._marks[entry.key] = CHANGED, None

    def mark_of(self, key: bytes) -> str:
        """Give the sign of what changed a moment ago; empty if it did not."""
        return self._marks.get(key, ("",))[0]

    def _row_of(self, key: bytes) -> int:
        """Find where a key is, or where it would be."""
        row = bisect_left(self.entries, key, key=lambda entry: entry.key)
        return max(0, min(row, len(self.entries) - 1))


def parent_of(prefix: bytes) -> bytes:
    """Go up one level: ``a/b/`` is in ``a/``."""
    return prefix[: prefix.rstrip(DELIMITER).rfind(DELIMITER) + 1]
