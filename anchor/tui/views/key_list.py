"""The keys under a prefix, loaded one page at a time as the cursor approaches the end.

The view calls ``mark_changed`` when keys change and ``refresh_if_stale`` before each frame. Only
the visible keys are reloaded; later ones are loaded when the cursor reaches them. A reload
therefore costs one page and is rate-limited, however many keys change.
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
"""The minimum interval between reloads."""

MARK_SECONDS = 3.0
NEW, CHANGED = "+", "•"


class Listing:
    """The loaded keys under ``prefix``, and the cursor among them."""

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
        self._sure_from = 0  # earlier rows may be stale
        # keys changed since the last load; None if nothing changed
        self._told: set[bytes] | None = None
        self._ends_at: dict[bytes, float] = {}  # by key, on the view model's clock
        self._again_at = math.inf  # when to reload the expiry times
        # By key: the change marker and when it disappears; None until it is first drawn.
        self._marks: dict[bytes, tuple[str, float | None]] = {}

    @property
    def current(self) -> ListedKey | None:
        """The entry under the cursor."""
        return self.entries[self.cursor.at] if 0 <= self.cursor.at < len(self.entries) else None

    def open(self, prefix: bytes, seek: bytes | None = None) -> None:
        """List a prefix, with the cursor on ``seek`` if that key is on the first page."""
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
        """Reload from the start, keeping the cursor on its key."""
        self.open(self.prefix, self.current.key if self.current else None)

    def look_ahead(self) -> None:
        """Load the next page if the cursor is near the end."""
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

    # ----------------------------------------------------------------- live updates

    @property
    def has_changed(self) -> bool:
        """Whether anything has changed since the last load."""
        return self._told is not None

    def note(self, keys: Sequence[bytes]) -> None:
        """Record that these keys, and possibly others, have changed."""
        self._told = self._told or set()
        for key in keys:
            end = key.find(DELIMITER, len(self.prefix))
            self._told.add(key if end < 0 else key[: end + len(DELIMITER)])

    def keep_up(self, now: float) -> None:
        """Reload the visible keys if they may be stale."""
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
                self.note(tuple(told))  # retry later
            elif times_opened == self._times_opened:
                self._put(start, page, told)

        self._desk.errands.run("changes", read, take)

    def _put(self, start: int, page: KeyPage, told: set[bytes]) -> None:
        """Replace the entries from ``start`` on, keeping the cursor and scroll on their keys."""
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
        """Record the expiry times of newly loaded entries, and retain those of ``kept``."""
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
        """Return the seconds until a key expires, or None if it does not."""
        if entry.seconds_left is None:
            return None
        return self._ends_at[entry.key] - self._desk.report.now

    def _mark(self, before: Sequence[ListedKey], page: KeyPage, told: set[bytes]) -> None:
        """Mark the new and the changed keys for a few seconds."""
        known = {entry.key: entry for entry in before}
        last = before[-1].key if before else b""
        for entry in page.entries:
            if entry.key not in known:
                if self.is_complete or entry.key < last:  # otherwise it just had not been loaded
                    self._marks[entry.key] = NEW, None
            elif entry != known[entry.key] or entry.key in told:
                self._marks[entry.key] = CHANGED, None

    def mark_of(self, key: bytes) -> str:
        """Return the marker of a recently changed key, or ""."""
        return self._marks.get(key, ("",))[0]

    def _row_of(self, key: bytes) -> int:
        """Return the row of a key, or of its successor if it is gone."""
        row = bisect_left(self.entries, key, key=lambda entry: entry.key)
        return max(0, min(row, len(self.entries) - 1))


def parent_of(prefix: bytes) -> bytes:
    """Return the parent prefix: ``a/`` for ``a/b/``."""
    return prefix[: prefix.rstrip(DELIMITER).rfind(DELIMITER) + 1]
