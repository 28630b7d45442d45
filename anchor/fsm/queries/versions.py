"""Finds the records that some keys had at earlier revisions.

The history stores a record with the change that replaced it, so this is a search for each key's
next change. It returns revisions rather than records, which may be too large to hold together.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.fsm.encoding.records import HISTORY_PREFIX
from anchor.fsm.mvcc.records import history_key, last_revision_of, revoked_session
from anchor.fsm.mvcc.revocations import purged_key

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

    from anchor.fsm.queries.selection import Selection
    from anchor.fsm.queries.source import HistorySource, Search
    from anchor.fsm.queries.window import Position


def next_changes(
    source: HistorySource, selection: Selection, revisions: dict[bytes, int], start: int
) -> dict[bytes, int]:
    """Return the first change of each key after its revision. Keys without one are omitted.

    The keys are in ``selection``, and none of those changes is before revision ``start``.
    """
    pending, found = dict(revisions), dict[bytes, int]()
    source.race(_scan(source, selection, pending, found, start), _follow(source, pending, found))
    return found


def record_before(source: HistorySource, stored_key: bytes, revision: int | None) -> bytes | None:
    """Return the record that a key's change replaced, or for None its current record."""
    return (
        source.get(stored_key) if revision is None else source.change(stored_key, revision).previous
    )


def _follow(
    source: HistorySource, pending: dict[bytes, int], found: dict[bytes, int]
) -> Search[None]:
    for stored_key, after in [*pending.items()]:
        later, revision = 0, source.last_change(stored_key) if stored_key in pending else 0
        while revision > after and stored_key in pending:
            later, revision = revision, source.change_before(stored_key, revision)
            yield
        if pending.pop(stored_key, None) is not None and later:
            found[stored_key] = later
        yield


def _scan(
    source: HistorySource,
    selection: Selection,
    pending: dict[bytes, int],
    found: dict[bytes, int],
    start: int,
) -> Search[None]:
    for step in _changes_from(source, selection, pending, start):
        for revision, stored_key in step:
            if revision > pending.get(stored_key, revision):
                found[stored_key] = revision
                del pending[stored_key]
        if not pending:
            return
        yield


def _changes_from(
    source: HistorySource, selection: Selection, keys: Collection[bytes], start: int
) -> Iterator[list[Position]]:
    """Yield the changes from a revision on in short steps, at least those of ``keys``."""
    for key, stored in source.iterate(HISTORY_PREFIX, history_key(start)):
        last = last_revision_of(key)
        if revoked_session(stored):
            for stored_key in [*keys]:
                is_deleted = source.get(purged_key(last, stored_key)) is not None
                yield [(last, stored_key)] if is_deleted else []
        elif selection.may_be_in(stored):
            yield from selection.changes_in(source.decode(key, stored), start, last)
        yield []
