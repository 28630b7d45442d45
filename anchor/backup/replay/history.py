"""Rebuilds the history of a range of an archive, one uninterrupted period at a time."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.backup.replay.archive import UnusableError
from anchor.backup.replay.catalog import LATEST, ArchiveError, index_of, point_of
from anchor.backup.replay.goals import Goal, goal_of
from anchor.backup.replay.rebuild import (
    advance,
    obstacle,
    outside,
    refusal,
    replayed,
    without_backup,
)
from anchor.fsm.queries import ChangesQuery, HistorySource, read_changes
from anchor.fsm.replay import set_compacted

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator

    from anchor.backup.replay.archive import Archive
    from anchor.backup.replay.catalog import Catalog, Target
    from anchor.backup.replay.scratch import ScratchState
    from anchor.fsm import KeyRange
    from anchor.fsm.queries import LoggedChange

_BEGINNING = Goal(0)


def read_log(
    archive: Archive,
    keys: KeyRange,
    since: Target | None = None,
    until: Target = LATEST,
    *,
    with_values: bool = False,
) -> Generator[LoggedChange]:
    """Yield the changes after ``since`` and up to ``until``, in order.

    Any part of that range which the archive lacks is skipped, with a warning.
    """
    _check_order(since, until)
    is_open = since is not None and until == LATEST
    catalog = archive.choose(since if since and is_open else until, onward=is_open)
    if not catalog.bases:
        raise ArchiveError(
            f"{archive.location}: has only full backups, which hold no history; changes are "
            "archived with --backup-continuous"
        )
    start = _BEGINNING if since is None else _nearest(archive, catalog, since)
    end = _nearest(archive, catalog, until)
    backups = [each for each in reversed(catalog.bases) if start.allows(each) and end.allows(each)]
    later = [each for each in catalog.bases if end.allows(each) and each not in backups]
    if not backups + later:
        raise outside(archive, until)
    stop = Goal(min(start.entry_index, end.entry_index), min(start.revision, end.revision))
    missing = "" if since is None or backups else f"the changes since {since}"
    while backups := backups + later:
        with replayed(archive, catalog, backups, stop, keeps_history=True) as state:
            if state is None:
                raise without_backup(archive, catalog, until, backups)
            if (missing or state.backup != backups[0]) and state.first_revision > 1:
                missing = missing or "the changes"
                archive.warn(f"{missing} up to {point_of(state.backup)} cannot be read")
            first = max(state.first_revision, min(state.machine.revision, stop.revision))
            try:
                advance(archive, catalog, state, end, cuts_entries=False)
            except UnusableError as error:
                raise refusal(archive, until, str(error)) from None
            last = min(state.machine.revision, end.revision)
            yield from _changes(state, ChangesQuery((keys,), first, last, with_values=with_values))
            reached = state.machine.applied_index
            if end.is_reached(state):
                if since is not None and until == LATEST and (since.revision or 0) > last:
                    raise outside(archive, since)
                return
            if reached >= catalog.last_index:
                archive.warn(f"the archive ends with {catalog.span().last}")
                return
            archive.warn(obstacle(archive, catalog, reached))
            missing = f"the changes after {state.point}"
        backups, later = [], [each for each in catalog.bases if index_of(each) > reached]
        later = [each for each in later if end.allows(each)]
    archive.warn(f"{missing} cannot be read")


def _check_order(since: Target | None, until: Target) -> None:
    if since is not None and any(
        first is not None and last is not None and first > last
        for first, last in zip(since, until, strict=True)
    ):
        raise ArchiveError(
            f"the range starts at {since}, after its end at {until}; give the earlier point first"
        )


def _nearest(archive: Archive, catalog: Catalog, target: Target) -> Goal:
    """Return the goal for a target, or the end of the archive that it lies beyond."""
    goal = goal_of(archive, catalog, target)
    if goal is not None:
        return goal
    if (target.time_us or 0) < point_of(catalog.bases[0]).time_ms * 1000:
        return _BEGINNING
    archive.warn(f"the archive ends with {catalog.span().last}")
    return Goal(catalog.last_index)


def _changes(state: ScratchState, query: ChangesQuery) -> Iterator[LoggedChange]:
    if query.since >= query.until:
        return
    set_compacted(state.store, state.first_revision)
    source = HistorySource(state.store)
    while True:
        page = read_changes(source, query)
        yield from page.items
        if page.resume is None:
            return
        query = query._replace(position=page.resume)
