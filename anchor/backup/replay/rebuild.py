"""Rebuilds the state at a point from the newest suitable backup and the segments after it.

Theory of operation
===================

A segment is verified before it is applied, so a damaged one is simply replaced by one that overlaps
it. A segment whose entries give another digest than it states has already changed the state; it is
marked as unusable, and the replay starts again. An unusable backup is replaced by an older one.

If the replay stops within a segment, the rest is applied to a copy of the state, so that the digest
confirms that part too.

A revision means the first state with that revision, without the later changes to users and leases,
which make no revision. A backup at that revision may already have some of them, so it is used only
if no earlier backup leads there.
"""

from __future__ import annotations

from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING

from anchor.backup.replay.archive import UnusableError
from anchor.backup.replay.catalog import LATEST, ArchiveError, describe_periods, index_of, point_of
from anchor.backup.replay.goals import (
    Goal,
    goal_of,
)
from anchor.backup.replay.scratch import ScratchState, scratch_store
from anchor.fsm.replay import NO_LIMIT
from anchor.storage.log_replay import HOST_ERRORS

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from anchor.backup.locations.backups import FullBackup
    from anchor.backup.replay.archive import Archive
    from anchor.backup.replay.catalog import Catalog, RestorePoint, Target
    from anchor.backup.segments import Segment, SegmentName

MAX_LISTINGS = 5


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
    ordinary_backups = _ordinary_backups_for(catalog, target, goal)
    bases = [each for each in reversed(catalog.bases) if goal is not None and goal.allows(each)]
    goal = Goal(0) if ordinary_backups or goal is None else goal
    if at_revision := [each for each in bases if point_of(each).revision == goal.revision]:
        earlier = [each for each in bases if each not in at_revision]
        with replayed(archive, catalog, earlier, goal) as state:
            if state is not None and state.machine.revision == goal.revision:
                yield state
                return
        bases = [*reversed(at_revision), *earlier]
    backups = ordinary_backups or bases
    if not backups:
        raise outside(archive, target)
    with replayed(archive, catalog, backups, goal) as state:
        if state is None:
            raise without_backup(archive, catalog, target, backups)
        skipped = [archive.unusable[each.name] for each in backups[: backups.index(state.backup)]]
        if ordinary_backups:
            _check_ordinary_backup(archive, target, state, skipped)
        elif not goal.is_reached(state):
            raise unreachable(archive, catalog, target, state)
        elif state.machine.revision > goal.revision:  # the revisions jumped over it
            raise outside(archive, target)
        for problem in skipped:
            archive.warn(f"{problem}; an older backup is used")
        yield state


def _check_ordinary_backup(
    archive: Archive, target: Target, state: ScratchState, skipped: Sequence[str]
) -> None:
    """Raise ArchiveError if a newer backup was skipped, and warn if the time is not exact."""
    if skipped:
        raise refusal(archive, target, f"{skipped[0]}; {reachable(state.point)}")
    if target.time_us not in (None, state.point.time_ms * 1000):
        archive.warn(f"no segment covers {target}, so the backup of {state.point} is used")


def _ordinary_backups_for(catalog: Catalog, target: Target, goal: Goal | None) -> list[FullBackup]:
    """Return the backups without segments before a target, newest first, if no segment is newer."""
    if target.revision is not None or not catalog.ordinary_backups:
        return []
    time_us = NO_LIMIT if target.time_us is None else target.time_us
    found = [
        each for each in reversed(catalog.ordinary_backups) if each.started_at * 1e6 <= time_us
    ]
    if found and point_of(found[0]).time_ms * 1000 == time_us:  # its exact time selects a backup
        return found
    if target.time_us is not None and goal is not None and any(map(goal.allows, catalog.bases)):
        return []
    times_ms = [point_of(each).time_ms for each in catalog.bases]
    times_ms += [end.latest_ms] if (end := catalog.last_dated_segment) else []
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
        except HOST_ERRORS:
            raise
        except Exception as error:  # noqa: BLE001 - a bug can raise anything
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


def outside(archive: Archive, target: Target) -> ArchiveError:
    """Return the error for a point that the archive does not have."""
    periods = describe_periods(archive.restorable, archive.unusable)
    return ArchiveError(
        f"{archive.location}: {target} is outside the archive, which has {periods}; choose a point "
        "in that range, or none for the latest"
    )


def without_backup(
    archive: Archive, catalog: Catalog, target: Target, backups: Sequence[FullBackup]
) -> ArchiveError:
    """Return the error for a point whose backups are all unusable."""
    problem = archive.unusable[backups[0].name]
    if backups[0].name in archive.undecryptable:
        rest = f"with the right key, the archive has {describe_periods([catalog])}"
    else:
        rest = f"the rest of the archive has {describe_periods([catalog], archive.unusable)}"
    return refusal(archive, target, f"{problem}; {rest}")


def unreachable(
    archive: Archive, catalog: Catalog, target: Target, state: ScratchState
) -> ArchiveError:
    """Return the error for a replay that ended early."""
    if state.machine.applied_index >= catalog.last_index:
        return outside(archive, target)
    index = state.machine.applied_index
    problem = obstacle(archive, catalog, index)
    later = [
        each for each in catalog.periods(archive.unusable) if (each.first.entry_index or 0) > index
    ]
    if not later:
        return refusal(archive, target, f"{problem}; {reachable(state.point)}")
    rest = f"before that, {reachable(state.point)}; the archive resumes with {later[0]}"
    return refusal(archive, target, f"{problem}; {rest}")


def obstacle(archive: Archive, catalog: Catalog, index: int) -> str:
    """Return why no replay gets beyond this entry."""
    for name in catalog.segments_with(index + 1):
        if name in archive.unusable:
            return archive.unusable[name]
    last = (catalog.next_index(index + 1) or catalog.last_index + 1) - 1
    later = [each for each in catalog.bases if index < index_of(each) <= last]
    missing = f"the segment with log entries {index + 1} to {last} is missing"
    damaged = [archive.unusable[each.name] for each in later if each.name in archive.unusable]
    return "; ".join([missing, *damaged[-1:]])


def reachable(point: RestorePoint) -> str:
    """Return the clause that names the last state before a problem."""
    return f"the latest point that can be reached is {point}"


def refusal(archive: Archive, target: Target, reason: str) -> ArchiveError:
    """Return the error for a point that is in the archive's range."""
    return ArchiveError(f"{archive.location}: cannot reach {target}: {reason}")
