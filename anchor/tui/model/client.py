"""The client calls that only the dashboard needs."""

from __future__ import annotations

import contextlib
import enum
import json
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, NamedTuple

from anchor.client import Client, Compacted, Refused, Unreachable
from anchor.client.connections import Request
from anchor.client.core.responses import json_object, not_anchor, parsing, revision_of
from anchor.client.editing import save_edit
from anchor.client.entries import bytes_of, entry_of, page_of, path_of, seconds_left_in
from anchor.client.partial_listing import page_request, readable_page
from anchor.client.sync_io import run_sync
from anchor.conventions.units import format_short_duration
from anchor.tui.model.services import Overview, read_overview

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator, Mapping

    from anchor.client import Entry, HistoryChange, KeyPage
    from anchor.client.connections import Response

_BENCH_SILENCE_SECONDS = 15.0
_MAX_LINE_BYTES = 1 << 20


class KeyState(NamedTuple):
    """A key's current entry (None if it does not exist) and its expiry, if any."""

    entry: Entry | None
    expiry: KeyExpiry | None = None


class DashboardClient(Client):
    """A client that also reads expiry times, deletion revisions and locks, and runs load tests.

    All calls may raise ClientError.
    """

    def read_key(self, key: bytes) -> KeyState:
        """Read a key and its expiry."""
        response = self._read(key)
        if response.status == 404:
            return KeyState(None)
        entry = entry_of(response)
        with parsing(response):
            return KeyState(entry, parse_expiry(json_object(response)))

    def read_version(self, key: bytes, revision: int) -> KeyVersion:
        """Read a key as of a revision; may raise Compacted."""
        response = self._read(key, f"revision={revision}")
        if response.status == 404:
            deleted_revision = json_object(response).get("deleted_revision")
            return KeyVersion(deleted_revision if isinstance(deleted_revision, int) else 0)
        return version_of(entry_of(response))

    def browse(
        self, prefix: bytes, *, after: bytes | None = None, limit: int, contains: bytes = b""
    ) -> KeyPage:
        """List the keys that the user may read, grouped by the next slash.

        A search with ``contains`` is not grouped, and any of its pages may be short or empty.
        """
        selection = {"contains": contains} if contains else {"delimiter": b"/"}
        request = page_request(
            "/kv", "linearizable", prefix=prefix, after=after, limit=limit, **selection
        )
        return page_of(readable_page(self._call, request, prefix))

    def save(self, key: bytes, original: bytes | None, edited: bytes) -> int:
        """Save a value as ``edit`` does, and return the revision; may raise EditConflictError."""
        return save_edit(self, key, original, edited)

    def delete_key(self, key: bytes, mod_index: int | None = None) -> int | None:
        """Delete a key and return the revision, or None if the key did not exist.

        Raises PreconditionFailed if ``mod_index`` is given and is not the key's.
        """
        headers = {} if mod_index is None else {"If-Match": f'"{mod_index:d}"'}
        request = Request("DELETE", path_of(key), None, headers)
        response = run_sync(self._operations._write(request, None))  # noqa: SLF001 - for its headers
        return None if response.headers.get("X-Deleted") == "0" else revision_of(response)

    def services_and_rollouts(self) -> Overview:
        """Read the states of all services and rollouts, even without a quorum."""
        return read_overview(self)

    def locks(self, prefix: bytes = b"") -> LockPage | None:
        """Read the first page of readable locks with a prefix; None if there is no ``/locks``."""
        request = page_request("/locks", "stale", prefix=prefix)
        try:
            response = readable_page(self._call, request, prefix)
        except Refused as error:
            if error.status == 404:
                return None
            raise
        with parsing(response):
            return parse_locks(json_object(response))

    def bench(self, fields: dict[str, Any]) -> Generator[dict[str, Any], None, None]:
        """Yield the lines of ``POST /bench``. Close the generator at the result, or to stop."""
        headers = {"Accept": "application/x-ndjson", "Content-Type": "application/json"}
        request = Request("POST", "/bench", json.dumps(fields).encode(), headers, is_streaming=True)
        response = self._call(request, _BENCH_SILENCE_SECONDS)
        if response.stream is None:
            raise not_anchor(response)
        with contextlib.closing(response.stream) as stream:
            rest = b""
            while len(rest) <= _MAX_LINE_BYTES and (
                chunk := run_sync(stream.read_chunk(_BENCH_SILENCE_SECONDS))
            ):
                *lines, rest = (rest + chunk).split(b"\n")
                yield from map(json.loads, lines)
        raise Unreachable(f"{stream.endpoint} ended the load test without a result")

    def _read(self, key: bytes, query: str = "") -> Response:
        path = path_of(key, query)
        return self._call(Request("GET", path).with_headers(Accept="application/json"), None)


# --------------------------------------------------------------------- ttl
# A key's expiry, counted down locally from the last response.
#
# A client can renew the key's session without any visible change, so the expiry is read again after
# half of the remaining time.

MIN_RECHECK_SECONDS = 1.0


class KeyExpiry(NamedTuple):
    """The cause of a key's expiry, as text, and the seconds left unless it is renewed."""

    cause: str
    seconds_left: float

    def after(self, seconds: float) -> KeyExpiry:
        """Return the expiry as it will be after this many seconds."""
        return self._replace(seconds_left=self.seconds_left - seconds)

    def __str__(self) -> str:
        return f"expires in {format_short_duration(self.seconds_left)}  {self.cause}"


def parse_expiry(document: Mapping[str, Any]) -> KeyExpiry | None:
    """Parse a key's expiry, or None if it has none. Raises KeyError, TypeError or ValueError."""
    if "ends" not in document:
        return None
    ends = document["ends"]
    cause = (
        f"session {ends['session']}"
        if "session" in ends
        else f"ttl {format_short_duration(ends['ttl_seconds'])}"
    )
    return KeyExpiry(cause, float(ends["seconds_left"]))


def recheck_delay(seconds_left: float) -> float:
    """Return the seconds until the expiry should be read again."""
    return max(MIN_RECHECK_SECONDS, seconds_left / 2)


# --------------------------------------------------------------------- locks
# Parses the response of ``/locks``.


class LockEntry(NamedTuple):
    """A holder of a lock, or one of its waiters.

    ``label`` is the value that the client stored, or None if it is long. ``token`` is the fencing
    token. ``seconds_left`` is the time until its session expires unless it is renewed.
    """

    lock: bytes
    holds: bool
    label: bytes | None
    token: int
    seconds_left: float
    key: bytes


class LockPage(NamedTuple):
    """The queue entries of some locks, grouped by lock."""

    entries: tuple[LockEntry, ...]
    has_more: bool = False


def parse_locks(document: Mapping[str, Any]) -> LockPage:
    """Parse a response; raises KeyError, TypeError or ValueError."""
    entries = (entry for lock in document["locks"] for entry in _queue_of(lock))
    return LockPage(tuple(entries), document["next"] is not None)


def _queue_of(lock: Mapping[str, Any]) -> Iterator[LockEntry]:
    name = bytes_of(lock["name"], lock["name_encoding"])
    holders = lock.get("holders") or [lock["holder"]]  # earlier releases list only one
    for position, entry in enumerate((*holders, *lock["waiting"])):
        value = entry["value"]
        yield LockEntry(
            lock=name,
            holds=position < len(holders),
            label=None if value is None else bytes_of(value, entry["encoding"]),
            token=int(entry["token"]),
            seconds_left=seconds_left_in(entry) or 0.0,
            key=bytes_of(entry["key"], entry["key_encoding"]),
        )


# --------------------------------------------------------------------- key history
# Reads a key's earlier versions, going back one change at a time.
#
# Each step reads the key as of the revision before its last change. That is cheap for the node,
# however many other keys have been written since. Times and authors come from one query of the
# log for each page, which an older node rejects.

PAGE_VERSIONS, PAGE_BYTES = 10, 1 << 20
"""The limits of one page, because values may be large and there may be thousands of versions."""

KEPT_BYTES = 4 << 10
"""The bytes kept of each value. A longer value is read again when the user selects it."""


@dataclass(frozen=True, slots=True)
class KeyVersion:
    """The state of a key from ``revision`` until its next change.

    ``entry`` holds the start of the value. It is None if the key was deleted at that revision, or,
    with revision 0, if the key is not known to have existed. ``change`` has the time, the author
    and the message, if the history still has them.
    """

    revision: int
    entry: Entry | None = None
    size_bytes: int = 0
    change: HistoryChange | None = None

    @property
    def is_complete(self) -> bool:
        """Whether ``entry`` holds the complete value."""
        return self.entry is None or len(self.entry.value) == self.size_bytes


def version_of(entry: Entry) -> KeyVersion:
    """Return the version for an entry, with its value truncated."""
    truncated = replace(entry, value=entry.value[:KEPT_BYTES])
    return KeyVersion(entry.mod_revision, truncated, len(entry.value))


class PageEnd(enum.Enum):
    """Why a page ends. The values of ABSENT and COMPACTED are shown to the user."""

    MORE = "more"
    KNOWN = "what was read before"
    ABSENT = "there was no such key"
    COMPACTED = "history is compacted"


@dataclass(frozen=True, slots=True)
class HistoryPage:
    """Consecutive versions of a key, newest first."""

    versions: tuple[KeyVersion, ...]
    end: PageEnd


def read_versions_before(client: DashboardClient, key: bytes, changed_at: int) -> HistoryPage:
    """Read the versions before ``changed_at``; raises ClientError."""
    return _with_changes(client, key, _versions_before(client, key, changed_at, 0))


def _versions_before(
    client: DashboardClient, key: bytes, changed_at: int, known: int
) -> HistoryPage:
    versions: list[KeyVersion] = []
    read_bytes = 0
    while len(versions) < PAGE_VERSIONS and read_bytes < PAGE_BYTES:
        try:
            version = client.read_version(key, changed_at - 1)
        except Compacted:
            return HistoryPage(tuple(versions), PageEnd.COMPACTED)
        if version.revision == 0:
            return HistoryPage(tuple(versions), PageEnd.ABSENT)
        if version.revision <= known:
            return HistoryPage(tuple(versions), PageEnd.KNOWN)
        versions.append(version)
        read_bytes += version.size_bytes
        changed_at = version.revision
    return HistoryPage(tuple(versions), PageEnd.MORE)


def read_latest_versions(
    client: DashboardClient, key: bytes, now: KeyVersion | None, known: KeyVersion | None
) -> HistoryPage | None:
    """Read the current version and earlier ones, back to ``known``; raises ClientError.

    If ``now`` is None the key does not exist, and the revision of its deletion is read first.
    Returns None if the cluster is too old to have revisions.
    """
    revision = now.revision if now else client.browse(key, limit=1).revision
    if not revision:
        return None
    present = now or client.read_version(key, revision)
    if known is not None and known.revision == present.revision:
        return HistoryPage((known,), PageEnd.KNOWN)
    if present.revision == 0:
        return HistoryPage((present,), PageEnd.ABSENT)
    known_revision = known.revision if known else 0
    if known_revision > present.revision:  # another cluster has replaced the old one
        known_revision = 0
    page = _versions_before(client, key, present.revision, known_revision)
    return _with_changes(client, key, HistoryPage((present, *page.versions), page.end))


def _with_changes(client: DashboardClient, key: bytes, page: HistoryPage) -> HistoryPage:
    """Add to each version the change that created it."""
    if not page.versions:
        return page
    try:
        log = client.log(key=key, until=page.versions[0].revision, limit=len(page.versions))
        changes = {change.revision: change for change in log}
    except Refused:  # the changes were compacted, or the nodes have no such query
        return page
    versions = (replace(each, change=changes.get(each.revision)) for each in page.versions)
    return HistoryPage(tuple(versions), page.end)
