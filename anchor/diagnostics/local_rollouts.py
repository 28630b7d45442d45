"""Reads rollouts from a node's own state, with the caller's permissions.

It reads one page of records, and one page of each of a few prefixes. All reads raise NodeError.
"""

from __future__ import annotations

import os
import time
from collections import defaultdict
from contextlib import suppress
from typing import TYPE_CHECKING

from anchor.conventions.points import Point
from anchor.conventions.rollout_causes import Snapshot
from anchor.conventions.rollouts import (
    TURN,
    Attempt,
    Status,
    Version,
    digest_of,
    host_states,
    parse_record,
    pause_reasons,
)
from anchor.event_loop.yielding import Yielder
from anchor.fsm import ListedKey, ListQuery
from anchor.node.consistency import Consistency
from anchor.node.reads.history import HistoryRequest
from anchor.replica.errors import BeforeHistory, Compacted, FutureRevision
from anchor.security.permissions import prefix_range, single_key_range

if TYPE_CHECKING:
    from contextlib import AbstractContextManager

    from anchor.fsm import KeyRange, KeyValue
    from anchor.fsm.queries import LoggedChange
    from anchor.node.store import Store

MAX_KEYS = 5000
_MAX_PREFIXES = 20
_TIMEOUT_SECONDS = 1.0


class UnreadableError(Exception):
    """The caller may not read some keys, or there are too many for one request."""


class LocalRollouts:
    """The rollouts whose records are ``within`` some ranges that the caller may read."""

    def __init__(self, store: Store, within: tuple[KeyRange, ...]) -> None:
        self._store, self._yielder = store, Yielder()
        self.statuses: dict[bytes, list[Status]] = defaultdict(list)  # each by the rollout's root
        self.failures: dict[bytes, list[Attempt]] = defaultdict(list)
        self.proven: dict[bytes, list[Version]] = defaultdict(list)
        self.digests: dict[str, str | None] = {}  # of the prefixes so far; None if unreadable
        entries, end = _read_page(store, b"", within) if within else ({}, None)
        self.revision, self.is_truncated = store.state.revision, end is not None
        records = (parse_record(key, entry.value) for key, entry in entries.items())
        for root, record in filter(None, records):
            self._yielder.maybe_yield()
            if end and end.startswith(root):  # Some of its records may be missing.
                continue
            if isinstance(record, Status):
                self.statuses[root].append(record)
            elif isinstance(record, Version):
                self.proven[root].append(record)
            elif isinstance(record, Attempt):
                turn = root + TURN + os.fsencode(record.id)
                if record.error or (turn not in entries and store.reads.may_read(turn)):
                    self.failures[root].append(record.ended())

    def snapshot(self, root: bytes) -> tuple[Snapshot, bool]:
        """Return a rollout's state, and whether all current keys could be compared with it."""
        self._yielder.maybe_yield()
        statuses, failures = self.statuses[root], self.failures[root]
        # For a prefix that cannot be read here, the newest status has the best digest.
        records: list[Attempt | Status] = [*failures]
        records += sorted(statuses, key=lambda each: each.version)
        recorded = {prefix: digest for each in records for prefix, digest in each.prefixes.items()}
        digests = {prefix: self._digest(prefix) or digest for prefix, digest in recorded.items()}
        hosts, pauses = host_states(statuses, failures, digests), pause_reasons(statuses, digests)
        snapshot = Snapshot(self.revision, hosts, {each.id: each for each in failures}, pauses)
        return snapshot, all(map(self.digests.get, recorded))

    def _digest(self, prefix: str) -> str | None:
        self._yielder.maybe_yield()
        if prefix not in self.digests and len(self.digests) < _MAX_PREFIXES:
            self.digests[prefix] = None
            with suppress(UnreadableError):
                self.digests[prefix] = _read_digest(self._store, prefix)
        return self.digests.get(prefix)


class LocalHistory:
    """The ``History`` of one rollout. It raises UnreadableError after the monotonic deadline."""

    def __init__(self, store: Store, proven: list[Version], deadline: float) -> None:
        self._store = store
        self._deadline = deadline
        self._yielder = Yielder()
        self.proven = proven.copy

    def if_available(self) -> AbstractContextManager[None]:
        """Return a block that is left if a revision is not in the history."""
        return suppress(Compacted, BeforeHistory, FutureRevision)

    def first_retained(self, revision: int) -> int:
        """Return this revision, or the oldest one if it is compacted."""
        return max(revision, self._store.state.compacted)

    def digest(self, prefix: str, revision: int) -> str:
        """Return the digest of a prefix's keys."""
        self._check_time()
        return _read_digest(self._store, prefix, revision)

    def first_change(self, prefix: str, since: int, until: int) -> LoggedChange | None:
        """Return the first change after ``since``, up to and including ``until``."""
        ranges = _readable(self._store, prefix)
        return self._find(HistoryRequest(ranges, Point(revision=since), Point(revision=until)))

    def last_change(self, prefix: str, until: int) -> LoggedChange | None:
        """Return the last change that the history has, up to and including ``until``."""
        ranges = _readable(self._store, prefix)
        return self._find(HistoryRequest(ranges, end=Point(revision=until), descending=True))

    def last_revision(self, prefixes: tuple[str, ...], until: int) -> int:
        """Return the revision at which the prefixes last changed, even if that is compacted."""
        revisions = []
        for prefix in prefixes:
            if change := self.last_change(prefix, until):
                revisions.append(change.revision)
            else:
                entries = _read_prefix(self._store, prefix, until)
                revisions += (each.mod_revision for each in entries.values())
        return max(revisions, default=until)

    def _find(self, request: HistoryRequest) -> LoggedChange | None:
        request = request._replace(limit=1)
        while True:
            self._check_time()
            page = self._store.reads.history_changes(request, Consistency.STALE, _TIMEOUT_SECONDS)
            if page.items or page.cursor is None:
                return next(iter(page.items), None)
            request = request._replace(cursor=page.cursor)

    def _check_time(self) -> None:
        self._yielder.maybe_yield()
        if time.monotonic() >= self._deadline:
            raise UnreadableError


def range_of(prefix: str) -> KeyRange:
    """Return the keys that a record's prefix selects (:mod:`anchor.agent.delivery.single_key`)."""
    raw = os.fsencode(prefix)
    return single_key_range(raw[:-1]) if raw[1:].endswith(b"\0") else prefix_range(raw)


def _readable(store: Store, prefix: str) -> tuple[KeyRange]:
    if not store.reads.may_read_range(key_range := range_of(prefix)):
        raise UnreadableError
    return (key_range,)


def _read_digest(store: Store, prefix: str, revision: int = 0) -> str:
    entries, start = _read_prefix(store, prefix, revision), len(os.fsencode(prefix))
    return digest_of({key[start:]: entry.value for key, entry in entries.items()})


def _read_prefix(store: Store, prefix: str, revision: int) -> dict[bytes, KeyValue]:
    start = os.fsencode(prefix).removesuffix(b"\0")
    entries, end = _read_page(store, start, _readable(store, prefix), revision)
    if end is not None:
        raise UnreadableError
    return entries


def _read_page(
    store: Store, prefix: bytes, within: tuple[KeyRange, ...], revision: int = 0
) -> tuple[dict[bytes, KeyValue], bytes | None]:
    """Return the entries, and the key after which some are missing, or None."""
    query = ListQuery(prefix, with_values=True, within=within)
    page = store.reads.keys(query, MAX_KEYS, Consistency.STALE, _TIMEOUT_SECONDS, revision)
    keys = (each for each in page.keys if isinstance(each, ListedKey))
    return {each.name: each.entry for each in keys if each.entry}, page.next_after
