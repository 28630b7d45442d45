"""Lists the changes of some keys in a range of revisions, one page at a time."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from anchor.fsm.encoding.records import HISTORY_PREFIX, KEY_PREFIX, has_expired
from anchor.fsm.mvcc.records import history_key, last_revision_of, revoked_session
from anchor.fsm.mvcc.skip_index import Span
from anchor.fsm.queries import window as windows
from anchor.fsm.queries.permanent import is_permanent, parts_to_search, permanent_positions
from anchor.fsm.queries.selection import Selection, next_changes, record_before
from anchor.fsm.queries.window import Page, Window, following, in_batches

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.fsm.attribution import Stamp
    from anchor.fsm.queries.source import HistoryRecord, HistorySource, Search
    from anchor.fsm.queries.window import Position
    from anchor.fsm.transaction import KeyRange

_CHANGE_COST = 10  # in the microseconds of ``HistorySource.charge``


class ChangesQuery(NamedTuple):
    """Selects the changes after ``since``, up to and including ``until``.

    ``key_ranges`` are in order and do not overlap. ``position`` is the previous page's ``resume``.
    Without ``with_expiring``, a change counts only if it writes or replaces a permanent key.
    """

    key_ranges: tuple[KeyRange, ...]
    since: int
    until: int
    limit: int = 1000
    with_values: bool = False
    descending: bool = False
    position: Position | None = None
    with_expiring: bool = True

    @property
    def bounds(self) -> tuple[Position, Position]:
        """The lowest position that remains to be read, and the one after the highest."""
        low, high = (self.since + 1, b""), (self.until + 1, b"")
        if self.position is None:
            return low, high
        return (
            (low, min(high, self.position)) if self.descending else (max(low, self.position), high)
        )


class LoggedChange(NamedTuple):
    """A ``put``, ``delete`` or ``expire``. It has records only if the query asks for values."""

    revision: int
    key: bytes
    kind: str
    stamp: Stamp
    record: bytes | None = None
    previous: bytes | None = None


def read_changes(source: HistorySource, query: ChangesQuery) -> Page[LoggedChange]:
    """Return a page of changes, ordered by revision and key. Raises MalformedStateError."""
    selection = Selection(query.key_ranges)
    positions, resume = _find_positions(source, selection, query)
    changes: list[LoggedChange] = []
    size_bytes = 0
    replacements = _replacements if query.with_expiring else _sparse_replacements
    for batch in in_batches(positions):
        replaced_at = replacements(source, selection, batch) if query.with_values else {}
        for position in batch:
            if size_bytes >= windows.PAGE_BYTES:
                return Page(changes, following(position) if query.descending else position)
            revision, stored_key = position
            is_deletion, previous, stamp = source.change(stored_key, revision)
            kind = "put"
            if is_deletion:
                kind = "expire" if previous and has_expired(previous) else "delete"
            record = None
            previous = source.previous(stored_key, revision) if query.with_values else None
            if query.with_values and not is_deletion:
                record = record_before(source, stored_key, replaced_at[position])
            key = stored_key[len(KEY_PREFIX) :]
            changes.append(LoggedChange(revision, key, kind, stamp, record, previous))
            size_bytes += len(key) + len(stamp.message) + len(record or b"") + len(previous or b"")
            source.charge(_CHANGE_COST)
    return Page(changes, resume)


def _replacements(
    source: HistorySource, selection: Selection, batch: list[Position]
) -> dict[Position, int | None]:
    """Return the revision of the next change to the key of each of some consecutive changes."""
    ordered = sorted(batch)
    last_revisions = {stored_key: revision for revision, stored_key in ordered}
    if source.record_of(ordered[0][0]).session and ordered[0][0] == ordered[-1][0]:
        return {}  # The end of a session writes no values.
    later = next_changes(source, selection, last_revisions, ordered[-1][0])
    replaced_at = {}
    for revision, stored_key in reversed(ordered):
        replaced_at[revision, stored_key] = later.get(stored_key)
        later[stored_key] = revision
    return replaced_at


def _sparse_replacements(
    source: HistorySource, selection: Selection, batch: list[Position]
) -> dict[Position, int | None]:
    """Like ``_replacements``, for changes between which those of expiring keys were omitted."""
    ordered = sorted(batch)
    last_revisions = {stored_key: revision for revision, stored_key in ordered}
    later = next_changes(source, selection, last_revisions, min(last_revisions.values()))
    replaced_at = {}
    for revision, stored_key in reversed(ordered):
        is_last = revision == last_revisions[stored_key]
        if not is_last and source.change_before(stored_key, later[stored_key]) != revision:
            later |= next_changes(source, selection, {stored_key: revision}, revision)
        replaced_at[revision, stored_key] = later.get(stored_key)
        later[stored_key] = revision
    return replaced_at


def _find_positions(
    source: HistorySource, selection: Selection, query: ChangesQuery
) -> Page[Position]:
    low, high = query.bounds
    identity = query.key_ranges, query.descending, query.with_expiring
    page = source.windows.take(identity, low, high, query.limit)
    if page is None and low < high:
        max_bytes = 0 if query.position is None else windows.WINDOW_BYTES
        followed, scanned = (
            Window(low, high, query.limit + 1, max_bytes, descending=query.descending)
            for _ in range(2)
        )
        scan = (_scan if query.with_expiring else _scan_permanent)(source, selection, scanned)
        if selection.has_all_keys:  # The chains would include those of all locks.
            window = source.finish(scan)
        else:
            follow = _follow if query.with_expiring else _follow_permanent
            window = source.race(scan, follow(source, selection, followed))
        page = window.take(low, high, query.limit)
        if len(window.positions) > query.limit + 1:
            source.windows.add(identity, window)
    return page or Page([], None)


def _follow(source: HistorySource, selection: Selection, window: Window) -> Search[Window]:
    """Fill the window from the chain of each key."""
    for stored_key, last_change in selection.last_changes(source, b""):
        revision = last_change
        while revision >= window.low[0]:
            window.add((revision, stored_key))
            revision = source.change_before(stored_key, revision)
            yield
        yield
    return window


def _follow_permanent(
    source: HistorySource, selection: Selection, window: Window
) -> Search[Window]:
    """Like ``_follow``, for the changes of permanent keys."""
    for stored_key, last_change in selection.last_changes(source, b""):
        revision = last_change
        written = source.get(stored_key) if revision >= window.low[0] else None
        while revision >= window.low[0]:
            previous = source.change(stored_key, revision).previous
            if is_permanent(written) or is_permanent(previous):
                window.add((revision, stored_key))
            revision, written = source.change_before(stored_key, revision), previous
            yield
        yield
    return window


def _scan_permanent(source: HistorySource, selection: Selection, window: Window) -> Search[Window]:
    """Like ``_scan``, for the changes of permanent keys."""
    end, end_key = window.high
    span = Span(window.low[0] - 1, end if end_key else end - 1)
    for part in parts_to_search(source, span, descending=window.descending):
        for position in permanent_positions(source, selection, part):
            if position is not None:
                window.add(position)
            yield
        if window.has_enough or source.is_overdue:
            window.end_at(((part.since if window.descending else part.until) + 1, b""))
            break
    return window


def _scan(source: HistorySource, selection: Selection, window: Window) -> Search[Window]:
    """Fill the window from the history records, until it has a page or the time is up."""
    for bound, record in _records(source, selection, window):
        if record is not None and record.session:
            start = window.low[1] if window.low[0] == record.last else b""
            for stored_key in selection.attached_to(source, record.session, start):
                if (record.last, stored_key) >= window.high:
                    break
                window.add((record.last, stored_key))
                yield
        elif record is not None:
            for step in selection.changes_in(record, window.low[0], window.high[0]):
                for position in step:
                    window.add(position)
                source.charge(len(step))
                yield
        if window.has_enough or source.is_overdue:
            window.end_at(bound)
            break
        yield
    return window


def _records(
    source: HistorySource, selection: Selection, window: Window
) -> Iterator[tuple[Position, HistoryRecord | None]]:
    """Yield the window's records in its order, or None for those that are of no interest.

    Each comes with the bound up to which the scan is then complete.
    """
    if window.descending:
        bound = window.high
        while bound > window.low:
            record = source.record_of(bound[0] if bound[1] else bound[0] - 1)
            bound = record.first, b""
            yield bound, record
        return
    bound = window.low
    for key, stored in source.iterate(HISTORY_PREFIX, history_key(bound[0])):
        if bound >= window.high:
            return
        bound = last_revision_of(key) + 1, b""
        is_relevant = selection.may_be_in(stored) or revoked_session(stored)
        yield bound, source.decode(key, stored) if is_relevant else None
