"""Reads an archive, for ``--archive``, ``snapshot info`` and ``snapshot restore``."""

from __future__ import annotations

import json
import signal
import sys
import tempfile
import time
from contextlib import ExitStack, closing, contextmanager
from dataclasses import asdict
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any

from anchor.api.kv.history_json import change_fields
from anchor.api.kv.ndjson import write_lines
from anchor.backup.locations import age, open_location
from anchor.backup.replay import Archive, Target, restore_archive, state_at
from anchor.backup.replay.catalog import AmbiguousError, format_ms
from anchor.backup.replay.history import read_log
from anchor.backup.replay.restore import latest_backups
from anchor.backup.replay.verify import verify
from anchor.backup.timelines import timeline_id
from anchor.cli.archive.backup_file import initial_member, print_restored
from anchor.cli.archive.encryption import end_encrypted, keep_recipients, recipients_to_keep
from anchor.cli.archive.users import choose_records
from anchor.cli.remote.history import note_expiring_keys
from anchor.cli.serve import service_user
from anchor.cli.terminal.errors import StartError, fail, print_error, print_note
from anchor.cli.terminal.output import ERROR, OK, table, write_json
from anchor.cli.terminal.progress import Progress
from anchor.client import Entry
from anchor.client.entries import logged_change_in
from anchor.conventions.points import CLOCK_SKEW_MS
from anchor.conventions.text import counted, printable
from anchor.fsm import KEY_PREFIX, decode_value, export_entries, prefix_end
from anchor.fsm.encoding.records import expires
from anchor.fsm.reads import batches_of
from anchor.node.reads.history import permanent_changes
from anchor.storage import StorageError
from anchor.storage.errors import translate_os

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from anchor.backup.replay.access_choice import AccessChoice, Records
    from anchor.backup.replay.catalog import Period
    from anchor.backup.replay.scratch import ScratchState
    from anchor.backup.replay.verify import Report
    from anchor.cli.remote.history import ArchiveOptions, LogQuery
    from anchor.client import HistoryChange
    from anchor.conventions.points import Point
    from anchor.fsm.queries import LoggedChange
    from anchor.settings import Settings

_POINT_OPTIONS = {"export": "--at", "log": "--until"}  # the other subcommands have --to


class ArchiveSource:
    """A ``Source``. Its results can be read until ``resources`` is closed."""

    def __init__(self, archive: Archive, resources: ExitStack) -> None:
        self._archive = archive
        self._resources = resources

    def log(self, query: LogQuery) -> Iterable[HistoryChange]:
        """Yield the changes, ordered by revision and key."""
        start = query.prefix
        end = start + b"\0" if query.is_exact else prefix_end(KEY_PREFIX + start)[1:] or None
        since = None if query.since is None else self._target_of(query.since)
        changes = read_log(
            self._archive,
            (start, end),
            since,
            self._target_of(query.until),
            with_values=query.with_values or not query.with_expiring,
        )
        selected: Iterable[LoggedChange] = self._resources.enter_context(closing(changes))
        if not query.with_expiring:
            selected = permanent_changes(selected, with_values=query.with_values)
        documents: Iterable[dict[str, object]] = map(change_fields, selected)
        if keeps := query.keeps:
            documents = (each for each in documents if keeps(logged_change_in(each)))
        newest = documents if query.limit is None else _newest(documents, query.limit)
        return map(logged_change_in, newest)

    def export(self, prefix: bytes, at: Point | None) -> Iterator[bytes]:
        """Yield the keys that do not expire as JSON lines."""
        view = self._state_at(at).view()
        note_expiring_keys(sum(expires(record) for _, record in view.iterate(KEY_PREFIX + prefix)))
        yield from map(write_lines, batches_of(export_entries(view, prefix)))

    def items(self, prefix: bytes, at: Point | None) -> tuple[int, Iterator[Entry]]:
        """Return the revision at a point, and all keys with this prefix in order."""
        state = self._state_at(at)
        return state.machine.revision, map(_entry_of, state.view().iterate(KEY_PREFIX + prefix))

    def _target_of(self, point: Point | None) -> Target:
        """Accept a time in the future only if the archive has it, because a clock was wrong."""
        target = target_of(point)
        if (time_ms := (target.time_us or 0) // 1000) > time.time() * 1000 + CLOCK_SKEW_MS:
            catalogs = self._archive.catalogs
            if all(each.span().last.time_ms < time_ms for each in catalogs):
                raise StorageError(
                    f"{target} is in the future, and after the end of {self._archive.location}; "
                    "check the date and the time zone, or use an age such as 10m"
                )
        return target

    def _state_at(self, point: Point | None) -> ScratchState:
        with Progress("replaying") as progress:
            self._archive.on_read = progress.add
            state = self._resources.enter_context(state_at(self._archive, self._target_of(point)))
        print_warnings(self._archive)
        print_note(f"read from the archive: cluster {state.backup.cluster} as of {state.point}")
        return state


@contextmanager
def open_archive_source(
    options: ArchiveOptions, subcommand: str, own_cluster: str = ""
) -> Iterator[ArchiveSource]:
    """Yield the source, and delete its temporary data afterwards. Raises StartError."""
    try:
        option = _POINT_OPTIONS.get(subcommand, "--to")
        with (
            service_user.for_backups(options.location),
            open_archive(options, int, own_cluster, option) as archive,
            ExitStack() as resources,
        ):
            yield ArchiveSource(archive, resources)
    except StorageError as error:
        raise StartError(f"{subcommand}: {error}") from None


def _entry_of(item: tuple[bytes, bytes]) -> Entry:
    stored = decode_value(item[1])
    return Entry(item[0][len(KEY_PREFIX) :], *stored[:6], expires=stored.expiry is not None)


def _newest(documents: Iterable[dict[str, object]], limit: int) -> Iterator[dict[str, Any]]:
    """Yield the last documents. They wait in a file without a name, so that memory is bounded."""
    try:
        with tempfile.TemporaryFile("w+", encoding="ascii") as spool:
            count = 0
            for document in documents:
                spool.write(json.dumps(document) + "\n")
                count += 1
            spool.seek(0)
            yield from map(json.loads, islice(spool, max(0, count - limit), None))
    except OSError as error:
        raise translate_os(error, Path("TMPDIR")) from None


@contextmanager
def open_archive(
    options: ArchiveOptions,
    on_read: Callable[[int], object] = int,
    own_cluster: str = "",
    point_option: str = "--to",
) -> Iterator[Archive]:
    """Yield the archive, and print its warnings afterwards. Raises StorageError.

    Meanwhile a termination signal raises SystemExit, so that temporary data is deleted.
    """
    identities = () if options.identity is None else age.load_identities(options.identity)
    location = open_location(options.location)
    archive = Archive(
        location,
        identities,
        cluster_id=options.cluster_id,
        own_cluster=own_cluster,
        on_read=on_read,
        on_wait=print_error,
        point_option=point_option,
    )
    with ExitStack() as resources:
        resources.callback(print_warnings, archive)
        for number in (signal.SIGTERM, signal.SIGHUP):
            if signal.getsignal(number) == signal.SIG_DFL:
                signal.signal(number, lambda received, _: sys.exit(128 + received))
                resources.callback(signal.signal, number, signal.SIG_DFL)
        try:
            yield archive
        except AmbiguousError as error:
            print_note(table(error.HEADINGS, error.rows))
            raise


def print_warnings(archive: Archive) -> None:
    """Print the warnings that were not printed yet."""
    while archive.warnings:
        print_error(f"warning: {archive.warnings.pop(0)}")


def target_of(point: Point | None) -> Target:
    """Return a point as a target, with an age counted back from now."""
    if point is None:
        return Target()
    if point.age_ms is None:
        return Target(point.revision, point.time_us)
    return Target(time_us=time.time_ns() // 1000 - point.age_ms * 1000)


MAX_SHOWN_PROBLEMS = 10  # for each cluster; --json has all


def restore(
    options: ArchiveOptions,
    point: Point | None,
    settings: Settings,
    users: str | None = None,
    *,
    checks_encryption: bool = True,
) -> None:
    """Create a data directory from a point in the archive. Raises StorageError."""
    member = initial_member(settings)
    target, progress = target_of(point), Progress("restoring")
    recipients: tuple[str, ...] = ()

    def choose(access: AccessChoice) -> Records:
        nonlocal recipients
        progress.erase()
        print_warnings(archive)
        if checks_encryption and end_encrypted(latest_backups(archive, access)):
            recipients = recipients_to_keep(settings, archive.identities)
        return choose_records(access, users)

    with open_archive(options, progress.add) as archive, progress:
        restored = restore_archive(archive, target, settings.directory, member, choose)
    origin = f"of cluster {restored.cluster_id} as of {restored.point}"
    print_restored(settings, member, origin)
    keep_recipients(settings, recipients)
    if restored.revoked_tokens:
        revoked = counted(restored.revoked_tokens, "token that was", "tokens that were")
        print(f"The users were restored without {revoked} revoked later in the archive.")


def describe(options: ArchiveOptions, *, as_json: bool) -> int:
    """Verify and describe the archive, and return the exit code. Raises StorageError."""
    progress = Progress("checking")
    with open_archive(options, progress.add) as archive, progress:
        reports = [verify(archive, each) for each in archive.relevant]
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
