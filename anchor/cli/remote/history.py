"""Where a subcommand reads history: the options that select it, and the cluster as a source."""

from __future__ import annotations

import os
import re
from base64 import b64encode
from contextlib import suppress
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol
from urllib.parse import urlencode

from anchor.cli.options import value_types
from anchor.cli.options.options import OWN, Option
from anchor.cli.parse.subcommands import CommandLine, load
from anchor.cli.terminal.errors import print_note
from anchor.cli.terminal.progress import StatusLine, progress_bar
from anchor.client import ClientError, Refused, internal
from anchor.client.download import open_download
from anchor.client.history.reader import log_reader, selection
from anchor.client.http.connections import Request
from anchor.client.http.responses import json_object
from anchor.client.iterators import History
from anchor.client.partial_listing import page_request, readable_pages
from anchor.conventions.text import counted

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
    from pathlib import Path

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client, HistoryChange
    from anchor.conventions.points import Point

RESTRICTED_NOTE = "only the keys that you may read are shown"

_MAX_RESTARTS = 10  # of a pass over the history, after a failover or an eviction from the cache


class LogQuery(NamedTuple):
    """The changes after ``since`` and up to ``until``, or only the newest ``limit`` of them."""

    prefix: bytes
    is_exact: bool = False
    """Whether ``prefix`` is one whole key."""
    since: Point | None = None
    until: Point | None = None
    limit: int | None = None
    with_values: bool = False
    with_expiring: bool = True
    keeps: Callable[[HistoryChange], bool] | None = None
    """A further condition, which applies before ``limit``."""


class Source(Protocol):
    """A store with a history."""

    def log(self, query: LogQuery) -> Iterable[HistoryChange]:
        """Yield the changes, ordered by revision and key."""

    def export(self, prefix: bytes, at: Point | None) -> Iterable[bytes]:
        """Yield the keys that do not expire as JSON lines, in chunks of any size."""


class ClusterSource:
    """A running cluster. Its methods raise ClientError."""

    def __init__(self, client: Client, consistency: str) -> None:
        self._client = client
        self._consistency = consistency

    def log(self, query: LogQuery) -> Iterable[HistoryChange]:
        """Yield the changes to the keys that the user may read."""
        prefix, key = (b"", query.prefix) if query.is_exact else (query.prefix, None)
        keys = selection(prefix, key, readable=not query.is_exact, expiring=query.with_expiring)
        call = internal.operations_of(self._client).page_reads(self._consistency, None)
        period = query.since, query.until, query.limit
        changes = History(
            log_reader(call, keys, *period, values=query.with_values, keeps=query.keeps)
        )
        if changes.restricted:
            note_restriction()
        return changes

    def export(self, prefix: bytes, at: Point | None) -> Iterator[bytes]:
        """Yield one node's export."""
        # An age would name a different revision in each of the two requests below.
        revision = (at.revision if at else None) or revision_of(self._client, at, self._consistency)
        await_history(self._client, prefix, revision, self._consistency)
        parameters = {"prefix": prefix, "revision": revision}
        query = urlencode({name: value for name, value in parameters.items() if value})
        headers = {"Accept": "application/x-ndjson", "X-Consistency": self._consistency}
        request = Request("GET", f"/kv?{query}" if query else "/kv", headers=headers)
        with open_download(self._client, request) as download:
            count = 0
            while chunk := download.read(1 << 16):
                count += chunk.count(b"\n")
                yield chunk
            exported_at = download.headers.get("X-Revision", "")
        if exported_at.isdecimal():
            note_expiring_keys(self._count(prefix, int(exported_at)) - count)

    def _count(self, prefix: bytes, revision: int) -> int:
        """Count the keys without reading them, which only etcd's API can. Return 0 on failure."""
        stem = prefix.rstrip(b"\xff")
        end = stem[:-1] + bytes((stem[-1] + 1,)) if stem else b"\0"
        key, range_end = (b64encode(each).decode() for each in (prefix or b"\0", end))
        query = {"key": key, "range_end": range_end, "revision": revision, "count_only": True}
        try:
            found = self._client.administer("POST", "/v3/kv/range", {**query, "serializable": True})
            return int(found.get("count", 0))
        except ClientError, TypeError, ValueError:
            return 0


def note_expiring_keys(count: int) -> None:
    """Report the keys that an export has left out."""
    if count > 0:
        keys = counted(count, "key")
        print_note(f"skipped {keys} with a TTL or lease; 'get --prefix' includes them")


def prefix_of(plan: RunSubcommand) -> bytes:
    """Return the optional PREFIX operand."""
    return os.fsencode("".join(plan.operands))


def note_restriction() -> None:
    """Report that the user may read only a part of the requested keys."""
    print_note(RESTRICTED_NOTE)


def list_pages(
    client: Client, route: str, prefix: bytes, consistency: str, **parameters: bytes | int | None
) -> Iterator[dict[str, Any]]:
    """Yield the pages of a listing such as ``/kv``, with a note if only a part is readable."""
    pages = readable_pages(client, route, prefix, consistency, note_restriction, **parameters)
    return (page for _, page in pages)


def await_history(client: Client, prefix: bytes, revision: int | None, consistency: str) -> None:
    """Show progress while a node reads the changes since a revision. Raises ClientError.

    That may take longer than a request's timeout. The node keeps the result for the reads that
    follow, and those report any refusal.
    """
    if not revision:
        return
    request = page_request(
        "/kv",
        consistency,
        prefix=prefix,
        revision=revision,
        limit=1,
        readable=b"true",
        progress=b"true",
    )
    previous, restarts = 0.0, 0
    with StatusLine() as line, suppress(Refused):
        while restarts < _MAX_RESTARTS:
            progress = json_object(internal.call(client, request)).get("progress")
            if not isinstance(progress, float):
                return
            line.show(f"reading the history  {progress_bar(progress)}")
            previous, restarts = progress, restarts + (progress <= previous)


def revision_of(client: Client, at: Point | None, consistency: str) -> int | None:
    """Return the revision of a point, if there is one."""
    return None if at is None else client.revision_at(at, consistency=consistency)


_DATE, _TIME = r"[0-9]{4}-[0-9]{2}-[0-9]{2}", r"[0-9]{1,2}:[0-9]{2}"


def point_option(name: str, help_text: str) -> Option:
    """Return an option whose value is a point in history."""
    return Option(name, "POINT", value_types.point, OWN, help_text)


AT_OPTION = point_option("at", "read the state at this point in history (default: now)")
REVISION_OPTION = Option(
    "revision", "N", value_types.revision, OWN, "read at this revision (default: the latest)",
)  # fmt: skip

INFO_OPTIONS = (
    Option("identity", "FILE", value_types.path, OWN,
           "the private key of encrypted backups, as written by age-keygen"),
    Option("cluster-id", "ID", value_types.cluster_id, OWN,
           "the cluster to read, if the location has several"),
)  # fmt: skip
ARCHIVE_OPTIONS = (
    Option("archive", "LOCATION", value_types.location, OWN,
           "read history from this directory or s3://BUCKET/PREFIX, instead of from the cluster"),
    *INFO_OPTIONS,
)  # fmt: skip


class ArchiveOptions(NamedTuple):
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
    given, declared = line.flags.options, load(line.subcommand).options
    yield from unquoted_times(line.arguments, declared)
    if {"at", "revision"} <= given.keys():
        yield "--at: cannot be combined with --revision; specify one of them"
    for option in INFO_OPTIONS:
        if option in declared and option.name in given and "archive" not in given:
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
