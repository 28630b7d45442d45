"""An in-memory dashboard client, and a task runner that runs jobs immediately."""

from __future__ import annotations

from collections.abc import Callable
from datetime import timedelta
from typing import Any

from anchor.client import (
    Change,
    Compacted,
    Entry,
    HistoryChange,
    KeyPage,
    ListedKey,
    PreconditionFailed,
    Refused,
)
from anchor.client.editing import EditConflictError
from anchor.client.entries import LogIndex
from anchor.tui.model.client import KeyState, KeyVersion, version_of
from anchor.tui.model.expiry import KeyExpiry
from anchor.tui.model.jobs import JobPage, JobRow
from anchor.tui.model.locks import LockEntry, LockPage
from anchor.tui.model.services import Overview
from tests.tui.clusters import CLOCK
from tests.tui.diagnostics import DOCUMENTS


class FakeClient:
    """A fake :class:`anchor.tui.model.client.DashboardClient`.

    ``membership_calls`` records the membership changes that were requested.
    """

    endpoints = ("10.0.0.1:8001",)

    def __init__(self, **values: str | bytes) -> None:
        self.entries: dict[bytes, Entry] = {}
        self.index = 100
        self.revision = self.oldest_revision = 1
        self.changes: list[Change] = []
        self.stamps: dict[int, tuple[float, str, str]] = {}  # age in seconds, author and message
        self.has_log = True
        self.expiries: dict[bytes, KeyExpiry] = {}
        self.job_rows: list[JobRow] = []
        self.lock_entries: list[LockEntry] = []
        self.routes: dict[str, Any] = dict(DOCUMENTS)  # a document or an exception for each
        self.requests: list[tuple[str, Any]] = []
        self.overview = Overview()
        self.topics = [
            {"topic": topic, "result": "pass", "summary": f"{topic} ok", "detail": ""}
            for topic in ("rollouts", "jobs", "services")
        ]
        self.summary_count = 0
        self.search_keys = 1000  # how many keys one page of a search examines
        self.read_count = 0
        self.membership_calls: list[str] = []
        self.error: Exception | None = None
        for key, value in values.items():
            self.put(key.replace("__", "/").encode(), value)

    def put(self, key: bytes, value: str | bytes) -> int:
        if self.error is not None:
            raise self.error
        self.index += 1
        self.revision += 1
        raw = value.encode() if isinstance(value, str) else value
        old = self.entries.get(key)
        created = (old.create_index, old.create_revision) if old else (self.index, self.revision)
        version = old.version + 1 if old else 1
        entry = Entry(key, raw, created[0], self.index, version, created[1], self.revision)
        self.entries[key] = entry
        self.changes.append(Change(self.revision, key, entry))
        return LogIndex(self.index, self.revision)

    def put_if(self, key: bytes, value: bytes, mod_index: int) -> int:
        self._expect(key, mod_index)
        return self.put(key, value)

    def administer(self, _method: str, path: str, content: Any = None, **_: object) -> Any:
        self.requests.append((path, content))
        document = self.routes[path.partition("?")[0]]
        if isinstance(document, Exception):
            raise document
        return document

    def bench(self, fields: dict[str, Any]) -> Any:
        yield from self.administer("POST", "/bench stream", fields)

    def save(self, key: bytes, original: bytes | None, edited: bytes) -> int:
        current = self.entries[key].value if key in self.entries else None
        if current != original:
            raise EditConflictError("conflict", current)
        return self.put(key, edited).revision

    def applications(self) -> list[dict[str, str]]:
        self.summary_count += 1
        if self.error is not None:
            raise self.error
        return self.topics

    def services_and_rollouts(self) -> Overview:
        if self.error is not None:
            raise self.error
        return self.overview

    def delete(self, key: bytes) -> None:
        if self.entries.pop(key, None):
            self.revision += 1
            self.changes.append(Change(self.revision, key, None))

    def delete_key(self, key: bytes, mod_index: int | None = None) -> int | None:
        if mod_index is not None:
            self._expect(key, mod_index)
        if key not in self.entries:
            return None
        self.delete(key)
        return self.revision

    def _expect(self, key: bytes, mod_index: int) -> None:
        entry = self.entries.get(key)
        if (entry.mod_index if entry else 0) != mod_index:
            raise PreconditionFailed(entry.mod_index if entry else None)

    def entry(self, key: bytes, *, revision: int | None = None) -> Entry | None:
        """Read a key, optionally at an earlier revision."""
        self.read_count += 1
        if revision is None:
            return self.entries.get(key)
        self._expect_known(revision)
        until_then = (each for each in reversed(self.changes) if each.revision <= revision)
        return next((each.entry for each in until_then if each.key == key), None)

    def read_key(self, key: bytes) -> KeyState:
        """Read a key and its expiry."""
        return KeyState(self.entry(key), self.expiries.get(key))

    def jobs(self, prefix: bytes) -> JobPage:
        if self.error is not None:
            raise self.error
        return JobPage(tuple(row for row in self.job_rows if row.name.startswith(prefix)))

    def locks(self, prefix: bytes) -> LockPage:
        """Return the first three lock entries."""
        self.read_count += 1
        matches = [entry for entry in self.lock_entries if entry.lock.startswith(prefix)]
        return LockPage(tuple(matches[:3]), len(matches) > 3)

    def read_version(self, key: bytes, revision: int) -> KeyVersion:
        """Return a key's version at a revision, which may be a deletion."""
        entry = self.entry(key, revision=revision)
        deletions = (each.revision for each in self.changes if each.key == key and not each.entry)
        last = max((each for each in deletions if each <= revision), default=0)
        return version_of(entry) if entry else KeyVersion(last)

    def log(self, *, key, until, limit):
        if not self.has_log:
            raise Refused("compacted", "", 410)
        revisions = range(self.oldest_revision + 1, until + 1)
        changes = [each for each in self.changes if each.key == key and each.revision in revisions]
        for each in changes[-limit:]:
            age, author, message = self.stamps.get(each.revision, (None, None, ""))
            time = None if age is None else CLOCK - timedelta(seconds=age)
            kind = "put" if each.entry else "delete"
            yield HistoryChange(each.revision, kind, key, time, author, message)

    def _expect_known(self, revision: int) -> None:
        if revision < self.oldest_revision:
            raise Compacted("forgotten", self.oldest_revision)

    def browse(
        self, prefix: bytes, *, after: bytes | None = None, limit: int, contains: bytes = b""
    ) -> KeyPage:
        if contains:
            page = self.keys(prefix, after=after, limit=self.search_keys)
            found = tuple(each for each in page.entries if contains in each.key)
            return KeyPage(found, page.next, self.revision)
        return self.keys(prefix, after=after, limit=limit, delimiter=b"/")

    def keys(
        self,
        prefix: bytes | str = b"",
        *,
        after: bytes | None = None,
        limit: int = 1000,
        delimiter: bytes = b"",
    ) -> KeyPage:
        """List keys as a node does."""
        self.read_count += 1
        start = prefix.encode() if isinstance(prefix, str) else prefix
        matches: dict[bytes, ListedKey] = {}
        for key, entry in sorted(self.entries.items()):
            if not key.startswith(start):
                continue
            end = key.find(delimiter, len(start)) if delimiter else -1
            if end >= 0:
                name = key[: end + len(delimiter)]
                matches[name] = ListedKey(name, is_prefix=True)
            else:
                size = len(entry.value)
                left = self.expiries[key].seconds_left if key in self.expiries else None
                matches[key] = ListedKey(
                    key, False, entry.mod_index, entry.version, size, seconds_left=left
                )
        rest = [listed for name, listed in matches.items() if after is None or name > after]
        next_key = rest[limit - 1].key if len(rest) > limit else None
        return KeyPage(tuple(rest[:limit]), next_key, self.revision)

    def join(self, member_id: str, address: str, **_: object) -> None:
        """Record the call."""
        self.membership_calls.append(f"join {member_id} {address}")

    def remove(self, member_id: str, **_: object) -> None:
        """Record the call."""
        self.membership_calls.append(f"remove {member_id}")

    def transfer_leadership(self, member_id: str, **_: object) -> dict[str, Any]:
        """Record the call."""
        self.membership_calls.append(f"transfer {member_id}")
        return {"leader_id": member_id or "node3", "term": 8}


class ImmediateTaskRunner:
    """Finishes each job before ``run`` returns."""

    def __init__(self, store: FakeClient) -> None:
        self.store = store

    def run(
        self,
        purpose: str,  # noqa: ARG002 - nothing is queued
        job: Callable[[Any], Any],
        on_done: Callable[[Any], None],
        *,
        latest: bool = False,  # noqa: ARG002 - nothing is queued
    ) -> None:
        try:
            result = job(self.store)
        except Exception as error:  # noqa: BLE001 - passed to the callback, as from a thread
            result = error
        on_done(result)
