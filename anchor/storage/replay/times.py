"""Finds the log entry that was the last at a given time.

The names of the segments show where the clock was set back. Between two such places, times
increase, so each *stretch* has one candidate: the entry before the first later one. The rule of
:mod:`anchor.fsm.mvcc.clock_runs` chooses among the candidates, as it does in a running cluster.
"""

from __future__ import annotations

from operator import attrgetter
from typing import TYPE_CHECKING, NamedTuple

from anchor.fsm import EntryKind, MalformedPayloadError, decode_batch
from anchor.fsm.mvcc.clock_runs import MAX_CLAMPED_US, Run, find_run, next_time
from anchor.storage.replay.catalog import index_of, mark_of

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from anchor.raft import Entry
    from anchor.storage.replay.archive import Archive
    from anchor.storage.replay.catalog import Catalog


class Found(NamedTuple):
    """The last entry at a time. If it is not exact, the entry is missing or unreadable."""

    entry_index: int
    is_exact: bool = True


class _Piece(NamedTuple):
    """A segment, or the last entry of a backup that no segment has. Times are rounded to ms."""

    first_index: int
    last_index: int
    earliest_us: int
    latest_us: int


def find_entry(archive: Archive, catalog: Catalog, time_us: int) -> Found | None:
    """Return the last entry at a time, or None if the time is before or after the archive."""
    for backup in catalog.bases:
        # The time at which a period is said to start, whatever the clocks of other nodes say.
        is_first = not catalog.segments_with(index_of(backup))
        if is_first and mark_of(backup).time_ms * 1000 == time_us:
            return Found(index_of(backup))
    stretches = _stretches(catalog)
    begun = [each for each in stretches if each[0].earliest_us - 1000 < time_us]
    runs: list[Run] = []
    results: list[Found | None] = []
    for stretch in begun:
        piece = next((each for each in stretch if each.latest_us + 1000 > time_us), None)
        if piece is None:
            last = stretch[-1]
            runs.append(Run(last.latest_us, last.latest_us))
            results.append(_after(catalog, last, time_us))
        else:
            start = stretch[max(0, stretch.index(piece) - 1)] if len(begun) > 1 else piece
            run, found = _search(archive, catalog, (start, piece, stretch[-1]), time_us)
            runs.append(run)
            results.append(found)
    position = find_run(runs, time_us)
    return None if position is None else results[position]


def _stretches(catalog: Catalog) -> list[list[_Piece]]:
    pieces = [
        _Piece(each.first_index, each.last_index, each.earliest_ms * 1000, each.latest_ms * 1000)
        for each in catalog.segments
        if each.latest_ms
    ]
    for backup in catalog.bases:
        index, time_us = index_of(backup), mark_of(backup).time_ms * 1000
        if not catalog.segments_with(index):
            pieces.append(_Piece(index, index, time_us, time_us))
    stretches: list[list[_Piece]] = []
    for piece in sorted(pieces, key=attrgetter("first_index", "last_index")):
        if not stretches or _is_set_back(stretches[-1][-1], piece):
            stretches.append([piece])
        elif piece.last_index > stretches[-1][-1].last_index:
            stretches[-1].append(piece)
    return stretches


def _is_set_back(before: _Piece, piece: _Piece) -> bool:
    if piece.last_index <= before.last_index:
        return False
    time_us = piece.earliest_us if piece.first_index > before.last_index else piece.latest_us
    return time_us < before.latest_us - MAX_CLAMPED_US


def _after(catalog: Catalog, last: _Piece, time_us: int) -> Found | None:
    """Return the entry for a time that follows the last piece of a stretch."""
    index = last.last_index
    while (following := catalog.segments_with(index + 1)) and not following[0].latest_ms:
        index = following[0].last_index
    if index < catalog.last_index:
        return Found(index) if following else Found(index + 1, is_exact=False)
    # Later changes may have been lost, unless a backup shows that there were none.
    backups = [each for each in catalog.bases if index_of(each) >= last.last_index]
    known_us = max([last.latest_us, *(mark_of(each).time_ms * 1000 for each in backups)])
    return Found(index) if time_us <= known_us else None


def _search(
    archive: Archive, catalog: Catalog, pieces: tuple[_Piece, _Piece, _Piece], time_us: int
) -> tuple[Run, Found | None]:
    """Find the entry before the first later one, and the times for which that is the answer.

    ``pieces`` are the one to read from, the first that may have a later entry, and the last.
    """
    start, piece, last = pieces
    covering = Run(time_us, time_us)
    if piece.first_index == piece.last_index and not catalog.segments_with(piece.first_index):
        if time_us < piece.latest_us:
            return covering, Found(piece.first_index, is_exact=False)
        start = piece._replace(first_index=piece.first_index + 1)
    if start is piece and time_us <= piece.earliest_us - 1000:
        return covering, _before(catalog, piece.first_index, time_us)
    index = start.first_index
    if archive.segment_with(catalog, index) is None or catalog.next_index(start.last_index + 1) != (
        start.last_index + 1
    ):
        index = max(index, piece.first_index)
    previous_us = previous_ms = 0
    while index <= last.last_index:
        segment = archive.segment_with(catalog, index)
        if segment is None:
            return covering, Found(index, is_exact=False)
        for entry_index, wall_us, clock_ms in _stamps(segment.entries, index):
            if wall_us > time_us:
                _, has_jumped = next_time(previous_us, wall_us, clock_ms - previous_ms)
                run = Run(previous_us, previous_us) if previous_us and has_jumped else covering
                return run, _before(catalog, entry_index, time_us)
            previous_us, previous_ms = max(previous_us, wall_us), clock_ms
        index = segment.name.last_index + 1
    return Run(min(time_us, last.latest_us), last.latest_us), _after(catalog, last, time_us)


def _before(catalog: Catalog, index: int, time_us: int) -> Found:
    """Return the entry before ``index``. If no segment has it, only a backup can date it."""
    index -= 1
    is_dated = any(
        index_of(each) == index and mark_of(each).time_ms * 1000 <= time_us
        for each in catalog.bases
    )
    return Found(index, is_dated or bool(catalog.segments_with(index)))


def _stamps(entries: Sequence[Entry], start: int) -> Iterator[tuple[int, int, int]]:
    """Yield the index, Unix time and state machine's time of each entry from ``start`` on."""
    for entry in entries[start - entries[0].index :]:
        if entry.kind == EntryKind.COMMAND:
            try:
                batch = decode_batch(entry.payload)
            except MalformedPayloadError:
                continue  # the replay reports it
            if batch.wall_us:
                yield entry.index, batch.wall_us, batch.clock_ms
