"""The errors for a point that cannot be restored. Each says what can be restored instead."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.storage.replay.catalog import ArchiveError, describe_periods, index_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.storage.locations.backups import FullBackup
    from anchor.storage.replay.archive import Archive
    from anchor.storage.replay.catalog import Catalog, Mark, Target
    from anchor.storage.replay.scratch import ScratchState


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
        return refusal(archive, target, f"{problem}; {reachable(state.mark)}")
    rest = f"before that, {reachable(state.mark)}; the archive resumes with {later[0]}"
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


def reachable(mark: Mark) -> str:
    """Return the clause that names the last state before a problem."""
    return f"the latest point that can be reached is {mark}"


def refusal(archive: Archive, target: Target, reason: str) -> ArchiveError:
    """Return the error for a point that is in the archive's range."""
    return ArchiveError(f"{archive.location}: cannot reach {target}: {reason}")
