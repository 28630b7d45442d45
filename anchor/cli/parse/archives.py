"""Collects the options that select an archive, and a point in it."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.cli.config import backup_types
from anchor.cli.config.options import RESTORE_OPTIONS
from anchor.cli.config.value_types import printable
from anchor.cli.parse.actions import ArchiveOptions
from anchor.cli.parse.points import point_notes
from anchor.cli.parse.sources import Sources

if TYPE_CHECKING:
    from anchor.cli.config.loader import Flags
    from anchor.cli.parse.actions import RunSnapshot

_FILE_SUFFIXES = (".backup", ".age", ".db", ".gz", ".zip")


def archive_in(sources: Sources, location: Path | str | None) -> ArchiveOptions | None:
    """Return the options for reading the archive at ``location``, if there is one."""
    if location is None:
        return None
    return ArchiveOptions(location, sources.get("identity"), sources.get("cluster-id", ""))


def with_location(
    plan: RunSnapshot, operand: str, flags: Flags, problems: list[str]
) -> RunSnapshot:
    """Complete the plan of ``snapshot info`` or ``restore``, whose operand may be an archive."""
    sources = Sources({**flags.options})
    plan = replace(plan, identity=sources.get("identity"))
    try:
        location = backup_types.location(operand)
    except ValueError as error:
        if "://" in operand:  # the problem with a path was already reported
            problems.append(f"snapshot {plan.action}: {error}")
        return plan
    misplaced = [name for name in ("to", "cluster-id") if name in flags.options]
    if not _is_archive(location, is_expected=bool(misplaced)):
        problems += [
            f"--{name}: {printable(operand, 80)} is one backup; give the location that holds it"
            for name in misplaced
        ]
        return replace(plan, file=location)
    point, notes = sources.get("to"), point_notes(sources, RESTORE_OPTIONS)
    return replace(plan, archive=archive_in(sources, location), point=point, notes=notes)


def _is_archive(location: Path | str, *, is_expected: bool) -> bool:
    if not isinstance(location, Path):
        return not location.endswith(_FILE_SUFFIXES) or location.count("/") == 2
    if str(location) == "-":
        return False
    try:
        return location.is_dir() or (is_expected and not location.exists())
    except OSError:  # opening it reports the reason
        return is_expected
