"""``snapshot info`` and ``snapshot restore`` for a location."""

from __future__ import annotations

import uuid
from dataclasses import asdict
from typing import TYPE_CHECKING

from anchor.cli.archive.opening import open_archive, target_of
from anchor.cli.errors import fail
from anchor.cli.output import ERROR, OK, table, write_json
from anchor.cli.progress import Progress
from anchor.storage.archive.timelines import timeline_id
from anchor.storage.backup.restore import InitialMember
from anchor.storage.replay import restore_archive
from anchor.storage.replay.catalog import format_ms
from anchor.storage.replay.verify import verify
from anchor.system.escaping import printable
from anchor.system.plurals import counted

if TYPE_CHECKING:
    from anchor.cli.history.options import ArchiveOptions
    from anchor.client.history.points import Point
    from anchor.settings import Settings
    from anchor.storage.replay.catalog import Period
    from anchor.storage.replay.verify import Report

MAX_SHOWN_PROBLEMS = 10  # for each cluster; --json has all


def restore(options: ArchiveOptions, point: Point | None, settings: Settings) -> None:
    """Create a data directory from a point in the archive. Raises StorageError."""
    member = InitialMember(
        settings.node_id, settings.address, settings.http_address, uuid.uuid4().hex
    )
    target, progress = target_of(point), Progress("restoring")
    with open_archive(options, progress.add) as archive, progress:
        restored = restore_archive(archive, target, settings.directory, member)
    print(
        f"{printable(str(settings.directory))}: {member.node_id} is the only member of the new "
        f"cluster {member.cluster_id}, with all data of cluster {restored.cluster_id} as of "
        f"{restored.mark}. Start it without --peers, where others reach it at {member.address}.",
        flush=True,
    )
    if restored.has_users:
        revoked = counted(restored.revoked_tokens, "token that was", "tokens that were")
        print(
            f"Users and permissions were restored, without {revoked} revoked later in the archive.",
            flush=True,
        )


def describe(options: ArchiveOptions, *, as_json: bool) -> int:
    """Verify and describe the archive, and return the exit code. Raises StorageError."""
    progress = Progress("checking")
    with open_archive(options, progress.add) as archive, progress:
        reports = [verify(archive, each) for each in archive.catalogs]
    if as_json:
        write_json({"location": str(archive.location), "clusters": [*map(_fields, reports)]})
    else:
        print("\n".join(map(_text, reports)), end="", flush=True)
    if problems := sum(len(each.problems) for each in reports):
        return fail("snapshot info", f"{archive.location}: {counted(problems, 'problem')}", ERROR)
    return OK


def _fields(report: Report) -> dict[str, object]:
    return {
        "cluster_id": report.cluster_id,
        "timeline": report.timeline,
        "verified": not report.problems and not report.unverified,
        "backups": report.backups,
        "segments": report.segments,
        "periods": [*map(_period_fields, report.periods)],
        "gaps": [*map(asdict, report.gaps)],
        "problems": report.problems,
    }


def _period_fields(period: Period) -> dict[str, object]:
    first, last = period
    return {
        "from_time": format_ms(first.time_ms),
        "to_time": format_ms(last.time_ms),
        "from_revision": first.revision,
        "to_revision": last.revision,
    }


def _text(report: Report) -> str:
    objects = f"{counted(report.backups, 'full backup')}, {counted(report.segments, 'segment')}"
    name = timeline_id(report.cluster_id, report.timeline)
    lines = [f"Cluster {printable(name)}: {objects}"]
    if rows := [[*_period_fields(each).values()] for each in report.periods]:
        lines.append(table(("RESTORABLE FROM", "TO", "FROM REVISION", "TO REVISION"), rows)[:-1])
    lines += [
        f"Gap: log entries {gap.first_index} to {gap.last_index}: {printable(gap.reason)}"
        for gap in report.gaps
        if gap.reason is not None
    ]
    lines += [f"Problem: {printable(each)}" for each in report.problems[:MAX_SHOWN_PROBLEMS]]
    if len(report.problems) > MAX_SHOWN_PROBLEMS:
        lines.append(f"{len(report.problems)} problems in all; --json lists them.")
    if report.unverified:
        encrypted = counted(report.unverified, "file is", "files are")
        lines.append(f"Not verified: {encrypted} encrypted; pass --identity FILE to verify them.")
    elif not report.problems:
        lines.append("All of it was verified.")
    return "\n".join(lines) + "\n"
