"""Decides where a replay stops. For a time, that is the log entry that was the last then.

The names of the segments show where the clock was set back. Between two such places, times
increase, so each *stretch* has one candidate: the entry before the first later one. The rule of
:mod:`anchor.fsm.mvcc.clock_runs` chooses among the candidates, as it does in a running cluster.
"""

from __future__ import annotations

from dataclasses import dataclass
from operator import attrgetter
from typing import TYPE_CHECKING, NamedTuple

from anchor.backup.replay.catalog import index_of, point_of
from anchor.fsm import MalformedPayloadError, decode_batch
from anchor.fsm.mvcc.clock_runs import MAX_CLAMPED_US, Run, find_run, next_time
from anchor.fsm.replay import NO_LIMIT
from anchor.raft import EntryKind

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from anchor.backup.locations.backups import FullBackup
    from anchor.backup.replay.archive import Archive
    from anchor.backup.replay.catalog import Catalog, Target
    from anchor.backup.replay.scratch import ScratchState
    from anchor.raft import Entry


class Goal(NamedTuple):
    """Where a replay stops: after an entry, or after the change that makes a revision.

    If the goal is not exact, it is an entry that cannot be read, and the point is near it.
    """

    entry_index: int = NO_LIMIT
    revision: int = NO_LIMIT
    is_exact: bool = True

    def allows(self, backup: FullBackup) -> bool:
        """Return whether a replay can start from this backup."""
        is_early = index_of(backup) < self.entry_index + self.is_exact
        return is_early and (point_of(backup).revision or 0) <= self.revision

    def is_reached(self, state: ScratchState) -> bool:
        """Return whether a replay has come this far."""
        machine = state.machine
        return self.is_exact and (
            machine.applied_index == self.entry_index or machine.revision >= self.revision
        )


def goal_of(archive: Archive, catalog: Catalog, target: Target) -> Goal | None:
    """Return where the replay for a target stops, or None if the time is outside the archive."""
    if target.time_us is not None:
        return find_entry(archive, catalog, target.time_us)
    return Goal(catalog.last_index) if target.revision is None else Goal(revision=target.revision)


class _Piece(NamedTuple):
    """A segment, or the last entry of a backup that no dated segment has. Times are in whole ms."""

    first_index: int
    last_index: int
    earliest_us: int
    latest_us: int


def find_entry(archive: Archive, catalog: Catalog, time_us: int) -> Goal | None:
    """Return the last entry at a time as a goal, or None if the time is outside the archive."""
    for first, _ in catalog.periods():
        # A period starts at its backup's time, whatever the leader's clock said.
        if first.entry_index is not None and first.time_ms * 1000 == time_us:
            return Goal(first.entry_index)
    stretches = _stretches(catalog)
    search = _Search(archive, catalog, time_us, reads_jumps=len(stretches) > 1)
    results = [each for stretch in stretches for each in search.runs_of(stretch)]
    position = find_run([run for run, _ in results], time_us)
    found = None if position is None else results[position][1]
    if found is None or not found.is_exact:  # A damaged segment makes a backup start a period.
        for backup in reversed(catalog.bases):
            if point_of(backup).time_ms * 1000 == time_us:
                return Goal(index_of(backup))
    return found


def _stretches(catalog: Catalog) -> list[list[_Piece]]:
    pieces = [
        _Piece(each.first_index, each.last_index, each.earliest_ms * 1000, each.latest_ms * 1000)
        for each in catalog.segments
        if each.latest_ms
    ]
    for backup in catalog.bases:
        index, time_us = index_of(backup), point_of(backup).time_ms * 1000
        if not any(each.latest_ms for each in catalog.segments_with(index)):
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


@dataclass(frozen=True, slots=True)
class _Search:
    archive: Archive
    catalog: Catalog
    time_us: int
    reads_jumps: bool  # Forward jumps matter only if there are several stretches.

    def runs_of(self, stretch: list[_Piece]) -> list[tuple[Run, Goal | None]]:
        """Return the times next to the one that is sought, and the entry if it belongs to them."""
        covering, before = Run(self.time_us, self.time_us), None
        for piece in stretch:
            if piece.latest_us > self.time_us:
                found = self._within(piece, before)
                if found is not None and before is None and found.entry_index < piece.first_index:
                    return [(Run(piece.earliest_us, piece.earliest_us), None)]
                if found is not None:
                    jump = self._jump_after(found.entry_index) if self.reads_jumps else ()
                    return [(Run(each, each), found) for each in jump] or [(covering, found)]
            before = piece
        last = stretch[-1]
        return [(Run(min(self.time_us, last.latest_us), last.latest_us), self._after(last))]

    def _within(self, piece: _Piece, before: _Piece | None) -> Goal | None:
        """Return the entry before the piece's first later one, or None if it has none."""
        index = piece.first_index
        while self.catalog.segments_with(index) and self.time_us > piece.earliest_us - 1000:
            segment = self.archive.segment_with(self.catalog, index)
            if segment is None:
                if before is not None and self.time_us <= self._known_until(before):
                    return Goal(before.last_index)
                return Goal(index, is_exact=False)
            stamps = _stamps(segment.entries[index - segment.name.first_index :])
            later = next((each for each, wall_us, _ in stamps if wall_us > self.time_us), None)
            if later == piece.first_index:
                break
            if later is not None:
                return Goal(later - 1)
            index = segment.name.last_index + 1
            if index > piece.last_index:
                return None
        return Goal(piece.first_index - 1) if before is None else self._after(before)

    def _after(self, piece: _Piece) -> Goal | None:
        """Return the entry for a time between a piece and the next, or None after the last."""
        index, catalog = piece.last_index, self.catalog
        while (following := catalog.segments_with(index + 1)) and not following[-1].latest_ms:
            index = following[-1].last_index
        until_us = max(self._known_until(piece), catalog.quiet_until_ms(index) * 1000)
        if following or self.time_us <= until_us:
            return Goal(index)
        return Goal(index + 1, is_exact=False) if index < catalog.last_index else None

    def _known_until(self, piece: _Piece) -> int:
        """Return the time until which certainly nothing followed a piece."""
        backups = [each for each in self.catalog.bases if index_of(each) == piece.last_index]
        return max([piece.latest_us, *(point_of(each).time_ms * 1000 for each in backups)])

    def _jump_after(self, index: int) -> tuple[int, ...]:
        """Return the times before and after an entry's end, if the clock jumped forward there."""
        earlier = next(self._stamps_from(index, -1), None)
        later = next(self._stamps_from(index + 1, 1), None)
        if earlier is None or later is None:
            return ()
        _, has_jumped = next_time(earlier[1], later[1], later[2] - earlier[2])
        return (earlier[1], later[1]) if has_jumped else ()

    def _stamps_from(self, index: int, step: int) -> Iterator[tuple[int, int, int]]:
        while (segment := self.archive.segment_with(self.catalog, index)) is not None:
            entries = segment.entries[index - segment.name.first_index :: step]
            yield from _stamps(entries)
            index = entries[-1].index + step


def _stamps(entries: Sequence[Entry]) -> Iterator[tuple[int, int, int]]:
    """Yield the index, Unix time and state machine's time of each entry that has them."""
    for entry in entries:
        if entry.kind == EntryKind.COMMAND:
            try:
                batch = decode_batch(entry.payload)
            except MalformedPayloadError:
                continue  # the replay reports it
            if batch.wall_us:
                yield entry.index, batch.wall_us, batch.clock_ms
