"""The client calls that only the dashboard needs."""

from __future__ import annotations

import contextlib
import json
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, NamedTuple

from anchor.client import Client, Unreachable, internal
from anchor.client.editing import save_edit
from anchor.client.entries import HistoryChange, entry_of, next_key_in, page_of
from anchor.client.http.arguments import path_of
from anchor.client.http.connections import Request
from anchor.client.http.responses import json_object, not_anchor, parsing, revision_of
from anchor.client.partial_listing import page_request, readable_page
from anchor.client.sync_io import run_sync
from anchor.tui.model.expiry import KeyExpiry, parse_expiry
from anchor.tui.model.jobs import JobPage, parse_jobs
from anchor.tui.model.locks import LockPage, parse_locks
from anchor.tui.model.services import Overview, read_overview

if TYPE_CHECKING:
    from collections.abc import Generator

    from anchor.client import Entry, KeyPage
    from anchor.client.http.connections import Response
    from anchor.documents.diagnostics import Applications, Topic

_BENCH_SILENCE_SECONDS = 15.0
_MAX_LINE_BYTES = 1 << 20
_MAX_JOB_PAGES = 10  # A page ends early if it has skipped many other keys, such as a queue.

KEPT_BYTES = 4 << 10
"""The bytes kept of a version's value. A longer value is read again when the user selects it."""


class KeyState(NamedTuple):
    """A key's current entry (None if it does not exist) and its expiry, if any."""

    entry: Entry | None
    expiry: KeyExpiry | None = None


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
        return page_of(readable_page(self, request, prefix))

    def save(self, key: bytes, original: bytes | None, edited: bytes) -> int:
        """Save a value as ``edit`` does, and return the revision; may raise EditConflictError."""
        return save_edit(self, key, original, edited)

    def delete_key(self, key: bytes, mod_index: int | None = None) -> int | None:
        """Delete a key and return the revision, or None if the key did not exist.

        Raises PreconditionFailed if ``mod_index`` is given and is not the key's.
        """
        headers = {} if mod_index is None else {"If-Match": f'"{mod_index:d}"'}
        request = Request("DELETE", path_of(key), None, headers)
        response = internal.write(self, request)
        return None if response.headers.get("X-Deleted") == "0" else revision_of(response)

    def applications(self) -> list[Topic]:
        """Read the node's summary of rollouts, jobs and services."""
        document: Applications = self.administer("GET", "/applications")
        return list(document["topics"])

    def services_and_rollouts(self) -> Overview:
        """Read the states of all services and rollouts, even without a quorum."""
        return read_overview(self)

    def jobs(self, prefix: bytes) -> JobPage:
        """Read the first readable jobs. A missing permission causes no denial."""
        found: list[object] = []
        jobs = JobPage()
        after: bytes | None = None
        for _ in range(_MAX_JOB_PAGES):
            request = page_request("/jobs", "stale", prefix=prefix, after=after, readable=b"true")
            response = internal.call(self, request)
            with parsing(response):
                page = json_object(response)
                found += page["jobs"]
                jobs, after = parse_jobs(page | {"jobs": found}), next_key_in(page)
            if after is None:
                break
        return jobs

    def locks(self, prefix: bytes = b"") -> LockPage:
        """Read the first page of readable locks with a prefix."""
        request = page_request("/locks", "stale", prefix=prefix, limit=1000)
        response = readable_page(self, request, prefix)
        with parsing(response):
            return parse_locks(json_object(response))

    def bench(self, fields: dict[str, Any]) -> Generator[dict[str, Any]]:
        """Yield the lines of ``POST /bench``. Close the generator at the result, or to stop."""
        headers = {"Accept": "application/x-ndjson", "Content-Type": "application/json"}
        request = Request("POST", "/bench", json.dumps(fields).encode(), headers, is_streaming=True)
        response = internal.call(self, request, _BENCH_SILENCE_SECONDS)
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
        return internal.call(self, Request("GET", path).with_headers(Accept="application/json"))
