"""The options that select a point in history or an archive, and their checks."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from anchor.cli.config import backup_types, value_types
from anchor.cli.config.options import OWN, Option
from anchor.cli.parse.subcommands import CommandLine, load

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence
    from pathlib import Path

_DATE, _TIME = r"[0-9]{4}-[0-9]{2}-[0-9]{2}", r"[0-9]{1,2}:[0-9]{2}"


def point_option(name: str, help_text: str) -> Option:
    """Return an option whose value is a point in history."""
    return Option(name, "POINT", value_types.point, OWN, help_text)


AT_OPTION = point_option("at", "read the state at this point in history (default: now)")
REVISION_OPTION = Option(
    "revision", "N", value_types.revision, OWN, "read at this revision (default: the latest)",
)  # fmt: skip

INFO_OPTIONS = (
    Option("identity", "FILE", value_types.directory, OWN,
           "the private key of encrypted backups, as written by age-keygen"),
    Option("cluster-id", "ID", backup_types.cluster_id, OWN,
           "the cluster to read, if the location has several"),
)  # fmt: skip
ARCHIVE_OPTIONS = (
    Option("archive", "LOCATION", backup_types.location, OWN,
           "read history from this directory or s3://BUCKET/PREFIX, instead of from the cluster"),
    *INFO_OPTIONS,
)  # fmt: skip


@dataclass(frozen=True, slots=True)
class ArchiveOptions:
    """The archive to read: a directory or an ``s3://`` address, and a cluster in it."""

    location: Path | str
    identity: Path | None = None
    cluster_id: str = ""


def archive_in(options: Mapping[str, Any]) -> ArchiveOptions | None:
    """Return the archive that the values of ``ARCHIVE_OPTIONS`` name, if any."""
    if "archive" not in options:
        return None
    return ArchiveOptions(
        options["archive"], options.get("identity"), options.get("cluster-id", "")
    )


def history_errors(line: CommandLine) -> Iterator[str]:
    """Yield the usage errors of a client subcommand that has some of these options."""
    given = line.flags.options
    yield from unquoted_times(line.arguments, load(line.subcommand).options)
    if {"at", "revision"} <= given.keys():
        yield "--at: cannot be combined with --revision; specify one of them"
    for option in INFO_OPTIONS:
        if option.name in given and "archive" not in given:
            yield f"{option.flag}: requires --archive LOCATION"


def unquoted_times(arguments: Sequence[str], options: Iterable[Option]) -> list[str]:
    """Return an error for each ``--at 2026-03-01 09:30``, whose time would become an operand."""
    flags = {option.flag for option in options if option.metavar == "POINT"}
    words = [word for each in arguments for word in each.split("=", 1)]
    return [
        f"{flag}: a time with a space needs quotes: {flag} '{date} {time}'"
        for flag, date, time in zip(words, words[1:], words[2:], strict=False)
        if flag in flags and re.fullmatch(_DATE, date) and re.match(_TIME, time)
    ]
