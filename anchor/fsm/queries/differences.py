"""Lists the keys that differ between two revisions, one page at a time.

A search finds the keys that changed between the two. Those that were changed back are then dropped.
The positions of keys all have revision 0, so that they sort by key.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from anchor.fsm.encoding.records import HISTORY_PREFIX, KEY_PREFIX, decode_value
from anchor.fsm.mvcc.records import history_key, last_revision_of, revoked_session
from anchor.fsm.queries import window as windows
from anchor.fsm.queries.selection import Selection, next_changes, record_before
from anchor.fsm.queries.window import Page, Window, following, in_batches

if TYPE_CHECKING:
    from anchor.fsm.queries.source import HistorySource, Search
    from anchor.fsm.queries.window import Position
    from anchor.fsm.transaction import KeyRange

_START, _END = (0, b""), (1, b"")
_KEY_COST = 10  # in the microseconds of ``HistorySource.charge``


class DifferencesQuery(NamedTuple):
    """Compares revision ``old`` with the later ``new``. See ``ChangesQuery`` for the rest."""

    key_ranges: tuple[KeyRange, ...]
    old: int
    new: int
    limit: int = 1000
    position: Position | None = None


class Difference(NamedTuple):
    """A key with its records at both revisions. A record is None if the key did not exist."""

    key: bytes
    old: bytes | None
    new: bytes | None


def read_differences(source: HistorySource, query: DifferencesQuery) -> Page[Difference]:
    """Return a page of differences in key order. Raises MalformedStateError."""
    selection = Selection(query.key_ranges)
    differences: list[Difference] = []
    size_bytes, resume = 0, query.position
    while True:
        positions, resume = _find_positions(source, selection, query._replace(position=resume))
        for batch in in_batches(positions):
            keys = [stored_key for _, stored_key in batch]
            after_old, after_new = (
                next_changes(source, selection, dict.fromkeys(keys, revision), revision + 1)
                for revision in (query.old, query.new)
            )
            for stored_key in keys:
                if len(differences) == query.limit or size_bytes >= windows.PAGE_BYTES:
                    return Page(differences, (0, stored_key))
                old = record_before(source, stored_key, after_old[stored_key])
                new = record_before(source, stored_key, after_new.get(stored_key))
                if _content(old) != _content(new):
                    differences.append(Difference(stored_key[len(KEY_PREFIX) :], old, new))
                    size_bytes += len(stored_key) + len(old or b"") + len(new or b"")
                source.charge(_KEY_COST)
        if resume is None or source.is_overdue or len(differences) == query.limit:
            return Page(differences, resume)


def _content(record: bytes | None) -> tuple[bytes, tuple[int, bytes] | None] | None:
    """Return what counts as a difference: the value, and the TTL or the session."""
    if record is None:
        return None
    entry = decode_value(record)
    return entry.value, entry.expiry and (entry.expiry.ttl_ms, entry.expiry.session)


def _find_positions(
    source: HistorySource, selection: Selection, query: DifferencesQuery
) -> Page[Position]:
    low, identity = query.position or _START, query[:3]
    page = source.windows.take(identity, low, _END, query.limit)
    if page is None:
        max_bytes = 0 if query.position is None else windows.WINDOW_BYTES
        followed, scanned = (
            Window(low, _END, query.limit + 1, max_bytes, descending=False) for _ in range(2)
        )
        window = source.race(
            _scan(source, selection, query, scanned), _follow(source, selection, query, followed)
        )
        page = window.take(low, _END, query.limit)
        if len(window.positions) > query.limit + 1:
            source.windows.add(identity, window)
    return page or Page([], None)


def _follow(
    source: HistorySource, selection: Selection, query: DifferencesQuery, window: Window
) -> Search[Window]:
    """Fill the window from the keys in order, until it has a page or the time is up."""
    for stored_key, last_change in selection.last_changes(source, window.low[1]):
        revision = last_change
        while revision > query.new:
            revision = source.change_before(stored_key, revision)
            yield
        if revision > query.old:
            window.add((0, stored_key))
        if window.has_enough or source.is_overdue:
            window.end_at(following((0, stored_key)))
            break
        source.charge(_KEY_COST // 5)
        yield
    return window


def _scan(
    source: HistorySource, selection: Selection, query: DifferencesQuery, window: Window
) -> Search[Window]:
    """Fill the window from all history records between the two revisions."""
    for key, stored in source.iterate(HISTORY_PREFIX, history_key(query.old + 1)):
        last = last_revision_of(key)
        if (session := revoked_session(stored)) and last <= query.new:
            for stored_key in selection.attached_to(source, session, window.low[1]):
                if (0, stored_key) >= window.high:
                    break
                window.add((0, stored_key))
                yield
        elif selection.may_be_in(stored):
            for step in selection.changes_in(source.decode(key, stored), query.old + 1, query.new):
                for _, stored_key in step:
                    window.add((0, stored_key))
                source.charge(len(step))
                yield
        if last >= query.new:
            break
        yield
    return window
