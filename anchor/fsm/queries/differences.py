"""Lists the keys that differ between two revisions, one page at a time.

A search finds the keys that changed between the two. Those that were changed back are then dropped.
The positions of keys all have revision 0, so that they sort by key.

A scan has no result until it has read all changes, so the chains end a page whose time is up. That
advances the query on any node. The node that has the unfinished scan resumes it for the next page,
and gives it the larger share of the time, so that a query takes little more than one pass.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from anchor.fsm.bodies import with_value
from anchor.fsm.encoding.records import HISTORY_PREFIX, KEY_PREFIX, decode_value, unpack_header
from anchor.fsm.mvcc.records import history_key, last_revision_of, revoked_session, single_change
from anchor.fsm.queries import window as windows
from anchor.fsm.queries.permanent import is_permanent, unskipped_records
from anchor.fsm.queries.selection import Selection, next_changes, record_before
from anchor.fsm.queries.window import DiffScan, Page, Window, following, in_batches

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.fsm.queries.source import HistoryRecord, HistorySource, Search
    from anchor.fsm.queries.window import Position
    from anchor.fsm.transaction import KeyRange

type _Records = tuple[bytes | None, bytes | None]  # of a key, at the old and at the new revision

MAX_SHORT_CHAIN = 4
"""A key with up to this many changes since the old revision needs no search for its records.

Bulk changes leave such keys. ``tests.benchmarks.large_inputs revert`` measures the gain.
"""

_START, _END = (0, b""), (1, b"")
_KEY_COST = 10  # in the microseconds of ``HistorySource.charge``


class DifferencesQuery(NamedTuple):
    """Compares revision ``old`` with the later ``new``. See ``ChangesQuery`` for the rest."""

    key_ranges: tuple[KeyRange, ...]
    old: int
    new: int
    limit: int = 1000
    position: Position | None = None
    with_expiring: bool = True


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
        records = _records_of(source, selection, query, positions)
        for (_, stored_key), (old, new) in zip(positions, records, strict=True):
            if len(differences) == query.limit or size_bytes >= windows.PAGE_BYTES:
                return Page(differences, (0, stored_key))
            is_selected = query.with_expiring or is_permanent(old) or is_permanent(new)
            if is_selected and _differ(old, new):
                differences.append(Difference(stored_key[len(KEY_PREFIX) :], old, new))
                size_bytes += len(stored_key) + len(old or b"") + len(new or b"")
            source.charge(_KEY_COST)
        if resume is None or source.is_overdue or len(differences) == query.limit:
            return Page(differences, resume)


def _records_of(
    source: HistorySource, selection: Selection, query: DifferencesQuery, positions: list[Position]
) -> Iterator[_Records]:
    """Yield the records of each key. From the first long chain on, a search finds them."""
    done = 0
    for _, stored_key in positions:
        if (records := _along_short_chain(source, query, stored_key)) is None:
            break
        yield records
        done += 1
    for batch in in_batches(positions[done:]):
        keys = [stored_key for _, stored_key in batch]
        after_old, after_new = (
            next_changes(source, selection, dict.fromkeys(keys, revision), revision + 1)
            for revision in (query.old, query.new)
        )
        for stored_key in keys:
            old = record_before(source, stored_key, after_old.get(stored_key))
            yield old, record_before(source, stored_key, after_new.get(stored_key))


def _along_short_chain(
    source: HistorySource, query: DifferencesQuery, stored_key: bytes
) -> _Records | None:
    """Return a key's records, or None if it has changed too often since the old revision."""
    old = new = source.get(stored_key)
    revision, changes = source.written_at(stored_key, old), 0
    while revision > query.old:
        if (changes := changes + 1) > MAX_SHORT_CHAIN:
            return None
        _, old = source.stored_change(stored_key, revision)
        if revision > query.new:
            new = old
        revision = source.written_at(stored_key, old, revision)
    return with_value(stored_key, old, source.get), with_value(stored_key, new, source.get)


def _differ(old: bytes | None, new: bytes | None) -> bool:
    if old is None or new is None:
        return old is not new
    return _content(old) != _content(new)


def _content(record: bytes) -> tuple[bytes, tuple[int, bytes] | None]:
    """Return what counts as a difference: the value, and the TTL or the session."""
    entry = decode_value(record)
    return entry.value, entry.expiry and (entry.expiry.ttl_ms, entry.expiry.session)


def _find_positions(
    source: HistorySource, selection: Selection, query: DifferencesQuery
) -> Page[Position]:
    low, identity = query.position or _START, (*query[:3], query.with_expiring)
    page = source.windows.take(identity, low, _END, query.limit)
    while page is None:  # The window of a resumed scan may shrink until it ends before ``low``.
        scan = source.windows.resume(identity, low) or DiffScan(
            Window(low, _END, query.limit + 1, windows.WINDOW_BYTES, descending=False), query.old
        )
        followed = Window(low, _END, query.limit + 1, 0, descending=False)
        scanning = _scan(source, selection, query, scan)
        chains = _follow(source, selection, query, followed)
        window = source.race(*((chains, scanning) if scan.is_preferred else (scanning, chains)))
        page = window.take(low, _END, query.limit)
        if window is followed and followed.high < _END:
            scan.is_preferred = not followed.has_enough
            source.windows.suspend(identity, scan)
        elif scan.is_preferred or len(window.positions) > query.limit + 1:
            source.windows.add(identity, window)
    return page


def _follow(
    source: HistorySource, selection: Selection, query: DifferencesQuery, window: Window
) -> Search[Window]:
    """Fill the window from the keys in order, until it has a page or the time is up."""
    for stored_key, last_change in selection.last_changes(source, window.low[1]):
        revision = last_change
        while revision > query.new and not source.is_overdue:
            revision = source.change_before(stored_key, revision)
            yield
        if revision > query.old and not _came_and_went(source, query, stored_key, revision):
            window.add((0, stored_key))
        if window.has_enough or source.is_overdue:
            window.end_at(following((0, stored_key)))
            break
        source.charge(_KEY_COST // 5)
        yield
    return window


def _came_and_went(
    source: HistorySource, query: DifferencesQuery, stored_key: bytes, revision: int
) -> bool:
    """Return whether a change deletes a key whose first change in the query has created it."""
    is_deletion, previous = source.stored_change(stored_key, revision)
    if not is_deletion or revision > query.new:
        return False
    _, _, _, created_at, _ = unpack_header(previous or b"")
    return created_at > query.old and source.change_before(stored_key, created_at) <= query.old


def _scan(
    source: HistorySource, selection: Selection, query: DifferencesQuery, scan: DiffScan
) -> Search[Window]:
    """Complete the scan with the remaining history records between the two revisions."""
    new = query.new
    records = (
        source.iterate(HISTORY_PREFIX, history_key(scan.read_to + 1))
        if query.with_expiring
        else unskipped_records(source, scan.read_to)
    )
    for key, stored in records:
        last = last_revision_of(key)
        if last <= new and (single := single_change(stored)):
            if single[0] in selection:
                scan.add(*single)
        elif last <= new and (session := revoked_session(stored)):
            for stored_key in selection.attached_to(source, session, scan.window.low[1]):
                if (0, stored_key) >= scan.window.high:
                    break
                scan.add(stored_key, 1)
                yield
        elif selection.may_be_in(stored):
            yield from _scan_record(source, selection, query, scan, source.decode(key, stored))
        scan.read_to = last
        if last >= new:
            break
        yield
    yield from scan.finish()
    return scan.window


def _scan_record(
    source: HistorySource,
    selection: Selection,
    query: DifferencesQuery,
    scan: DiffScan,
    record: HistoryRecord,
) -> Search[None]:
    for step in selection.changes_in(record, query.old + 1, query.new):
        for revision, stored_key in step:
            if scan.window.low <= (0, stored_key) < scan.window.high:
                is_deletion, previous = record.change(stored_key, revision)
                scan.add(stored_key, is_deletion - (previous is None))
                source.charge(_KEY_COST // 2)
        yield
