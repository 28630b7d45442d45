"""Rebuilds the state at a point from the newest suitable backup and the segments after it.

Theory of operation
===================

A segment is verified before it is applied, so a damaged one is simply replaced by one that overlaps
it. A segment whose entries give another digest than it states has already changed the state; it is
marked as unusable, and the replay starts again. An unusable backup is replaced by an older one.

If the replay stops within a segment, the rest is applied to a copy of the state, so that the digest
confirms that part too.

A revision means the last state with that revision. It thus includes the changes to users and leases
that were made before the next revision, whichever backup the replay starts from.
"""

from __future__ import annotations

from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING, NamedTuple

from anchor.fsm import FsmError
from anchor.fsm.replay import NO_LIMIT
from anchor.storage.replay.archive import UnusableError
from anchor.storage.replay.catalog import (
    LATEST,
    ArchiveError,
    index_of,
    mark_of,
)
from anchor.storage.replay.refusals import outside, reachable, refusal, unreachable, without_backup
from anchor.storage.replay.scratch import ScratchState, scratch_store
from anchor.storage.replay.times import find_entry

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from anchor.storage.archive.segment_names import SegmentName
    from anchor.storage.archive.segments import Segment
    from anchor.storage.locations.backups import FullBackup
    from anchor.storage.replay.archive import Archive
    from anchor.storage.replay.catalog import Catalog, Target

MAX_LISTINGS = 5


class Goal(NamedTuple):
    """Where a replay stops: after an entry, or before the change after a revision.

    If the goal is not exact, it is an entry that cannot be read, and the point is near it.
    """

    entry_index: int = NO_LIMIT
    revision: int = NO_LIMIT
    is_exact: bool = True

    def allows(self, backup: FullBackup) -> bool:
        """Return whether a replay can start from this backup."""
        is_early = index_of(backup) < self.entry_index + self.is_exact
        return is_early and (mark_of(backup).revision or 0) <= self.revision

    def is_reached(self, state: ScratchState) -> bool:
        """Return whether a replay has come this far."""
        machine = state.machine
        return self.is_exact and (
            machine.applied_index == self.entry_index or machine.revision >= self.revision
        )


@contextmanager
def state_at(archive: Archive, target: Target = LATEST) -> Iterator[ScratchState]:
    """Yield the state at a point. Raises ArchiveError, which says what can be reached instead.

    If retention deletes what the replay needs, it starts again from a newer backup.
    """
    with ExitStack() as resources:
        for listings_left in reversed(range(MAX_LISTINGS)):
            try:
                state = resources.enter_context(_state_at(archive, target))
            except ArchiveError:
                if not (archive.deleted and listings_left):
                    raise
                archive.list_again()
            else:
                yield state
                return


@contextmanager
def _state_at(archive: Archive, target: Target) -> Iterator[ScratchState]:
    catalog = archive.choose(target)
    goal = goal_of(archive, catalog, target)
    singles = _singles_for(catalog, target, goal)
    bases = [each for each in reversed(catalog.bases) if goal is not None and goal.allows(each)]
    backups = singles or bases
    if not backups:
        raise outside(archive, target)
    goal = Goal(0) if singles or goal is None else goal
    with replayed(archive, catalog, backups, goal) as state:
        if state is None:
            raise without_backup(archive, catalog, target, backups)
        skipped = [archive.unusable[each.name] for each in backups[: backups.index(state.backup)]]
        if not singles:
            if not goal.is_reached(state):
                raise unreachable(archive, catalog, target, state)
            if state.machine.revision > goal.revision:  # the revisions jumped over it
                raise outside(archive, target)
        elif skipped:
            raise refusal(archive, target, f"{skipped[0]}; {reachable(state.mark)}")
        elif target.time_us not in (None, state.mark.time_ms * 1000):
            archive.warn(f"no segment covers {target}, so the backup of {state.mark} is used")
        for problem in skipped:
            archive.warn(f"{problem}; an older backup is used")
        yield state


def goal_of(archive: Archive, catalog: Catalog, target: Target) -> Goal | None:
    """Return where the replay for a target stops, or None if the time is outside the archive."""
    if target.time_us is not None:
        found = find_entry(archive, catalog, target.time_us)
        return None if found is None else Goal(found.entry_index, is_exact=found.is_exact)
    return Goal(catalog.last_index) if target.revision is None else Goal(revision=target.revision)


def _singles_for(catalog: Catalog, target: Target, goal: Goal | None) -> list[FullBackup]:
    """Return the backups without segments before a target, newest first, if no segment is newer."""
    if target.revision is not None or not catalog.singles:
        return []
    time_us = NO_LIMIT if target.time_us is None else target.time_us
    if target.time_us is not None and goal is not None and any(map(goal.allows, catalog.bases)):
        return []
    found = [each for each in reversed(catalog.singles) if each.started_at * 1e6 <= time_us]
    times_ms = [mark_of(each).time_ms for each in catalog.bases]
    times_ms += [each.latest_ms for each in catalog.segments[-1:]]
    newest_ms = max([0, *(each for each in times_ms if each * 1000 <= time_us)])
    return found if found and found[0].started_at * 1000 > newest_ms else []


@contextmanager
def replayed(
    archive: Archive,
    catalog: Catalog,
    backups: Sequence[FullBackup],
    goal: Goal,
    *,
    keeps_history: bool = False,
) -> Iterator[ScratchState | None]:
    """Replay from the first usable backup as far as possible; yield None if there is none.

    With ``keeps_history``, the entry that makes the goal's revision is applied whole.
    """
    for backup in backups:
        while backup.name not in archive.unusable:
            with ExitStack() as resources:
                try:
                    with archive.open_backup(backup) as reader:
                        protocol = reader.header.configuration.protocol_version
                        store = resources.enter_context(scratch_store(protocol))
                        state = ScratchState(store, backup, reader, keeps_history=keeps_history)
                    advance(archive, catalog, state, goal, cuts_entries=not keeps_history)
                except UnusableError:
                    continue
                yield state
                return
    yield None


def advance(
    archive: Archive, catalog: Catalog, state: ScratchState, goal: Goal, *, cuts_entries: bool
) -> None:
    """Apply segments until the goal, or until none follows. Raises UnusableError."""
    machine = state.machine
    unconfirmed: list[SegmentName] = []  # applied since the last digest
    while machine.applied_index < goal.entry_index:
        segment = archive.segment_with(catalog, machine.applied_index + 1, state.header.cluster_id)
        if segment is None:
            return
        unconfirmed.append(segment.name)
        try:
            is_whole, digest = _apply(state, segment, goal, cuts_entries=cuts_entries)
            if digest == segment.digest:
                unconfirmed.clear()
            problem = "its entries do not give the state that it records"
            problem = problem if segment.digest and unconfirmed else ""
        except FsmError as error:
            is_whole, problem = False, f"this version cannot apply it: {error}"
            del unconfirmed[:-1]
        if problem:
            archive.unusable |= {name: f"{name}: {problem}" for name in unconfirmed}
            raise UnusableError(problem)
        if not is_whole:
            return


def _apply(
    state: ScratchState, segment: Segment, goal: Goal, *, cuts_entries: bool
) -> tuple[bool, bytes]:
    """Apply a segment up to the goal. Return whether that was all, and the digest at its end."""
    machine = state.machine
    entries = segment.entries[machine.applied_index + 1 - segment.name.first_index :]
    count = machine.replay(entries[: goal.entry_index - machine.applied_index], goal.revision)
    if count == len(entries):
        return True, machine.digest
    with state.copy() as copy:
        copy.replay(entries[count:])
        digest = copy.digest
    if machine.applied_index < goal.entry_index and machine.revision < goal.revision:
        if cuts_entries:
            machine.replay_part(entries[count], goal.revision)
        else:
            machine.replay(entries[count : count + 1])
    return False, digest
