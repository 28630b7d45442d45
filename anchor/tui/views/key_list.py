"""The keys under a prefix, loaded one page at a time as the cursor approaches the end.

The view calls ``mark_changed`` when keys change and ``refresh_if_stale`` before each frame. Only
the visible keys are reloaded; later ones are loaded when the cursor reaches them. A reload
therefore costs one page and is rate-limited, however many keys change.

A node examines a limited number of keys for one page of a search. A search that reaches this limit
is too expensive to repeat after every change, so only ``reload`` updates its results.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from typing import TYPE_CHECKING

from anchor.tui.model.expiry import recheck_delay
from anchor.tui.widgets import Cursor

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.client import KeyPage, ListedKey
    from anchor.tui.model.client import DashboardClient
    from anchor.tui.views.context import ViewContext

PAGE_KEYS, MAX_PAGE_KEYS = 200, 1000
PREFETCH_KEYS = 50
DELIMITER = b"/"

REREAD_SECONDS = 0.5
"""The minimum interval between reloads."""

MARK_SECONDS = 3.0
NEW, CHANGED = "+", "•"


class KeyList:
    """The loaded keys under ``prefix``, and the cursor among them."""

    def __init__(self, context: ViewContext) -> None:
        self._context = context
        self.prefix = b""
        self.search = b""  # if set, the keys at any depth that contain this text are listed
        self._is_live = True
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
        self._fresh_from = 0  # earlier rows may be stale
        # keys changed since the last load; None if nothing changed
        self._changed_keys: set[bytes] | None = None
        self._expires_at: dict[bytes, float] = {}  # by key, on the view model's clock
        self._recheck_at = math.inf  # when to reload the expiry times
        # By key: the change marker and when it disappears; None until it is first drawn.
        self._marks: dict[bytes, tuple[str, float | None]] = {}

    @property
    def current(self) -> ListedKey | None:
        """The entry under the cursor."""
        return self.entries[self.cursor.row] if 0 <= self.cursor.row < len(self.entries) else None

    def open(self, prefix: bytes, seek: bytes | None = None, *, search: bytes = b"") -> None:
        """List a prefix, with the cursor on ``seek`` if that key is on the first page."""
        if (prefix, search) != (self.prefix, self.search):
            self.entries = []
            self._marks.clear()
        self.prefix, self.search = prefix, search
        self._is_live = True
        self._seek = seek
        self._after = None
        self.is_complete = False
        self.is_loading = False
        self._times_opened += 1
        self._fresh_from = 0
        self._changed_keys = None
        self._load()

    def reload(self) -> None:
        """Reload from the start, keeping the cursor on its key."""
        self.open(self.prefix, self.current.key if self.current else None, search=self.search)

    def prefetch(self) -> None:
        """Load the next page if the cursor is near the end."""
        near = self.cursor.row >= len(self.entries) - PREFETCH_KEYS
        if near and not self.is_complete and not self.is_loading and not self.error:
            self._load()

    def _load(self) -> None:
        self.is_loading = True
        prefix, search, after = self.prefix, self.search, self._after

        def read(client: DashboardClient) -> KeyPage:
            return client.browse(prefix, after=after, limit=PAGE_KEYS, contains=search)

        def on_done(page: KeyPage | Exception) -> None:
            if (prefix, search, after) == (self.prefix, self.search, self._after):
                self._add_page(page)

        self._context.tasks.run("keys", read, on_done, latest=True)

    def _add_page(self, page: KeyPage | Exception) -> None:
        self.is_loading = False
        if isinstance(page, Exception):
            self.error = str(page)
            return
        self.error = ""
        if self._after is None:
            self.entries = []
            self._recheck_at = math.inf
        self._record_expiry(self.entries, page.entries)
        self.entries += page.entries
        self._after = page.next
        self.is_complete = page.next is None
        if self.search and not self.is_complete and len(page.entries) < PAGE_KEYS:
            self._is_live = False
        if self._seek is not None:
            keys = [entry.key for entry in self.entries]
            self.cursor.row = keys.index(self._seek) if self._seek in keys else 0
            self._seek = None
        self.cursor.row = max(0, min(self.cursor.row, len(self.entries) - 1))

    @property
    def has_changed(self) -> bool:
        """Whether anything has changed since the last load."""
        return self._is_live and self._changed_keys is not None

    def mark_changed(self, keys: Sequence[bytes]) -> None:
        """Record that these keys, and possibly others, have changed."""
        if keys and not any(self.search.lower() in key.lower() for key in keys):
            return
        self._changed_keys = self._changed_keys or set()
        for key in keys:
            end = key.find(DELIMITER, len(self.prefix))
            self._changed_keys.add(key if end < 0 else key[: end + len(DELIMITER)])

    def refresh_if_stale(self, now: float) -> None:
        """Reload the visible keys if they may be stale."""
        if not self._is_live:
            self._marks.clear()
            return
        self._marks = {
            key: (marker, until or now + MARK_SECONDS)
            for key, (marker, until) in self._marks.items()
            if until is None or until > now
        }
        is_stale = self._changed_keys is not None or self.cursor.top < self._fresh_from
        is_stale = is_stale or now >= self._recheck_at
        if not is_stale or self._is_rereading or self.is_loading:
            return
        if now < self._reread_at + REREAD_SECONDS:
            return
        self._reread_at = now
        self._is_rereading = True
        changed_keys, self._changed_keys = self._changed_keys or set(), None
        prefix, start = self.prefix, max(0, self.cursor.top - PREFETCH_KEYS)
        after = self.entries[start - 1].key if start else None
        limit = min(MAX_PAGE_KEYS, max(PAGE_KEYS, self.cursor.row - start + 2 * PREFETCH_KEYS))
        times_opened, search = self._times_opened, self.search

        def read(client: DashboardClient) -> KeyPage:
            return client.browse(prefix, after=after, limit=limit, contains=search)

        def on_done(page: KeyPage | Exception) -> None:
            self._is_rereading = False
            if isinstance(page, Exception):
                self.mark_changed(tuple(changed_keys))  # retry later
            elif times_opened == self._times_opened:
                self._replace_from(start, page, changed_keys)

        self._context.tasks.run("changes", read, on_done)

    def _replace_from(self, start: int, page: KeyPage, changed_keys: set[bytes]) -> None:
        """Replace the entries from ``start`` on, keeping the cursor and scroll on their keys."""
        entries, cursor = self.entries, self.cursor
        self._mark(entries[start:], page, changed_keys)
        cursor_key, top_key = (
            entries[row].key if row < len(entries) else b"" for row in (cursor.row, cursor.top)
        )
        self._recheck_at = math.inf
        self._record_expiry(entries[:start], page.entries)
        self.entries = [*entries[:start], *page.entries]
        self._after = page.next
        self.is_complete = page.next is None
        self.is_loading = False
        self.error = ""
        self._fresh_from = start
        cursor.row = self._row_of(cursor_key)
        cursor.top = self._row_of(top_key) if cursor.top else 0

    def _record_expiry(self, kept: Sequence[ListedKey], loaded: Sequence[ListedKey]) -> None:
        """Record the expiry times of newly loaded entries, and retain those of ``kept``."""
        now = self._context.model.now
        before = self._expires_at
        self._expires_at = {
            entry.key: before[entry.key] for entry in kept if entry.seconds_left is not None
        }
        for entry in loaded:
            if entry.seconds_left is not None:
                self._expires_at[entry.key] = now + entry.seconds_left
                self._recheck_at = min(self._recheck_at, now + recheck_delay(entry.seconds_left))

    def seconds_left(self, entry: ListedKey) -> float | None:
        """Return the seconds until a key expires, or None if it does not or that is unknown."""
        if entry.seconds_left is None or not self._is_live:
            return None
        return self._expires_at[entry.key] - self._context.model.now

    def _mark(self, before: Sequence[ListedKey], page: KeyPage, changed_keys: set[bytes]) -> None:
        """Mark the new and the changed keys for a few seconds."""
        known = {entry.key: entry for entry in before}
        last = before[-1].key if before else b""
        for entry in page.entries:
            if entry.key not in known:
                if self.is_complete or entry.key < last:  # otherwise it just had not been loaded
                    self._marks[entry.key] = NEW, None
            elif entry != known[entry.key] or entry.key in changed_keys:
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
