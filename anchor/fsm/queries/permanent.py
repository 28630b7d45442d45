"""Finds the changes that write or replace a permanent key, which has neither a TTL nor a lease.

A search omits the spans of the skip index (:mod:`anchor.fsm.mvcc.skip_index`), and reads the
revisions between them in order. The history does not say what a put wrote, but the key's next
change does. For a lock that follows soon, so even history without an index takes a single pass.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.fsm.encoding.records import HISTORY_PREFIX, expires
from anchor.fsm.mvcc.records import history_key, last_revision_of, single_change, single_previous
from anchor.fsm.mvcc.skip_index import SPAN_PREFIX, Span, decode_span, span_key
from anchor.fsm.queries.selection import next_changes
from anchor.fsm.store import ITEM_KEY

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.fsm.queries.selection import Selection
    from anchor.fsm.queries.source import HistorySource
    from anchor.fsm.queries.window import Position
    from anchor.fsm.store import Items

FIRST_PART_REVISIONS, MAX_PART_REVISIONS = 8, 2048
"""The parts of a search double in length, because many searches end after a few revisions."""

MAX_PENDING_PUTS = 500
"""With more puts that await their key's next change, a search looks those changes up."""

_CHANGE_COST = 5  # in the microseconds of ``HistorySource.charge``


def is_permanent(record: bytes | None) -> bool:
    """Return whether a key with this record exists and does not expire."""
    return record is not None and not expires(record)


def parts_to_search(source: HistorySource, span: Span, *, descending: bool) -> Iterator[Span]:
    """Yield short parts of a span, which together have all its changes of permanent keys."""
    (since, until), length = span, FIRST_PART_REVISIONS
    while since < until:
        revision = until if descending else since + 1
        skipped = _next_skipped(source, revision)
        if skipped.since < revision:
            part, length = skipped, FIRST_PART_REVISIONS
        else:
            if descending:
                part = _after_last_skipped(source, max(since, until - length), until)
            else:
                part = Span(since, min(until, since + length, skipped.since))
            yield part
            length = min(2 * length, MAX_PART_REVISIONS)
        since, until = (since, part.since) if descending else (part.until, until)


def _next_skipped(source: HistorySource, revision: int) -> Span:
    """Return the first indexed span that reaches a revision, or an empty one at the very end."""
    found = source.first(SPAN_PREFIX, span_key(revision))
    if found is not None and (span := decode_span(found[1])).until >= revision:
        return span
    return Span(source.revision, source.revision)


def _after_last_skipped(source: HistorySource, since: int, until: int) -> Span:
    while (skipped := _next_skipped(source, since + 1)).until < until:
        since = skipped.until
    return Span(since, until)


def permanent_positions(
    source: HistorySource, selection: Selection, part: Span
) -> Iterator[Position | None]:
    """Yield the changes of permanent keys in any order, and None after each short step."""
    puts: dict[bytes, int] = {}  # the revisions of those that may have written a permanent key
    for change in _changes(source, selection, part):
        if change is None:
            yield None
            continue
        revision, stored_key, is_deletion, previous = change
        put_at = puts.pop(stored_key, None)
        if is_permanent(previous):
            yield from ((each, stored_key) for each in (put_at, revision) if each)
        elif not is_deletion:
            puts[stored_key] = revision
        if len(puts) > MAX_PENDING_PUTS:
            yield from _permanent_puts(source, selection, puts, revision)
            puts = {}
    if puts:
        yield from _permanent_puts(source, selection, puts, part.until + 1)


def _changes(
    source: HistorySource, selection: Selection, part: Span
) -> Iterator[tuple[int, bytes, bool, bytes | None] | None]:
    """Yield the fields of each selected ``StoredChange``, and None after each short step."""
    for key, stored in _records(source, part):
        if single := single_change(stored):
            stored_key, net_deletions = single
            if stored_key in selection:
                yield last_revision_of(key), stored_key, net_deletions > 0, single_previous(stored)
        elif selection.may_be_in(stored):
            record = source.decode(key, stored)
            for step in selection.changes_in(record, part.since + 1, part.until):
                for revision, stored_key in step:
                    yield revision, stored_key, *record.change(stored_key, revision)
                    source.charge(_CHANGE_COST)
                yield None
        yield None


def unskipped_records(source: HistorySource, since: int) -> Items:
    """Yield the history records after a revision, except those in the spans of the index."""
    while since < source.revision:
        skipped = _next_skipped(source, since + 1)
        yield from _records(source, Span(since, skipped.since))
        since = skipped.until


def _records(source: HistorySource, span: Span) -> Items:
    items, last = source.iterate(HISTORY_PREFIX, history_key(span.since + 1)), span.since
    while last < span.until and (item := next(items, None)):
        last = last_revision_of(item[ITEM_KEY])
        yield item


def _permanent_puts(
    source: HistorySource, selection: Selection, puts: dict[bytes, int], start: int
) -> Iterator[Position | None]:
    """Look up what some puts wrote. No record lists their keys again before revision ``start``.

    If a large session deleted a key meanwhile, it has no record then, so it counts as expiring.
    """
    later = next_changes(source, selection, puts, start)
    for stored_key, revision in puts.items():
        if stored_key in later:
            written = source.change(stored_key, later[stored_key]).previous
        else:
            written = source.get(stored_key)
        yield (revision, stored_key) if is_permanent(written) else None
