"""Reads rollouts from a node's own state, with the caller's permissions.

It reads one page of records, and one page of each of their prefixes. All reads raise NodeError.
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
from anchor.event_loop.yielding import Yielder, yielding
from anchor.fsm import ListedKey, ListQuery
from anchor.node.consistency import Consistency
from anchor.node.reads.history import HistoryRequest
from anchor.replica.errors import BeforeHistory, Compacted, FutureRevision
from anchor.security.permissions import prefix_range, single_key_range

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from contextlib import AbstractContextManager

    from anchor.conventions.rollouts import AnyRecord
    from anchor.fsm import KeyRange, KeyValue
    from anchor.fsm.queries import LoggedChange
    from anchor.node.store import Store

MAX_KEYS = 5000
MAX_PREFIXES = 1000
_TIMEOUT_SECONDS = 1.0


class UnreadableError(Exception):
    """The caller may not read some keys, or there are too many for one request."""


class Rollout:
    """The records of one rollout. ``has_ended`` tells whether a turn's key is known to be gone."""

    def __init__(
        self, root: bytes, records: Iterable[AnyRecord | None], has_ended: Callable[[bytes], bool]
    ) -> None:
        self.statuses: list[Status] = []
        self.failures: list[Attempt] = []
        self.proven: list[Version] = []
        for record in yielding(records):
            if isinstance(record, Status):
                self.statuses.append(record)
            elif isinstance(record, Version):
                self.proven.append(record)
            elif isinstance(record, Attempt) and (
                record.error or has_ended(root + TURN + os.fsencode(record.id))
            ):
                self.failures.append(record.ended())

    def snapshot(self, revision: int, digest: Callable[[str], str | None]) -> tuple[Snapshot, bool]:
        """Return the state, and whether each prefix had a current ``digest`` to compare with."""
        statuses, failures = self.statuses, self.failures
        # For a prefix that cannot be read here, the newest status has the best digest.
        records: list[Attempt | Status] = [*failures]
        records += sorted(statuses, key=lambda each: each.version)
        recorded = dict(item for each in yielding(records) for item in each.prefixes.items())
        current = {prefix: found for prefix in yielding(recorded) if (found := digest(prefix))}
        digests = recorded | current
        hosts = host_states(yielding(statuses), failures, digests)
        pauses = pause_reasons(yielding(statuses), digests)
        snapshot = Snapshot(revision, hosts, {each.id: each for each in failures}, pauses)
        return snapshot, len(current) == len(recorded)


class LocalRollouts:
    """The rollouts whose records are ``within`` some ranges that the caller may read."""

    def __init__(self, store: Store, within: tuple[KeyRange, ...]) -> None:
        self._store = store
        self._digests: dict[str, str | None] = {}
        entries, end = _read_page(store, b"", within) if within else ({}, None)
        self._revision, self.is_truncated = store.state.revision, end is not None
        records: dict[bytes, list[AnyRecord]] = defaultdict(list)
        parsed = (parse_record(key, entry.value) for key, entry in yielding(entries.items()))
        for root, record in filter(None, parsed):
            if not (end and end.startswith(root)):  # Otherwise, some records may be missing.
                records[root].append(record)

        def has_ended(turn: bytes) -> bool:
            return turn not in entries and store.reads.may_read(turn)

        self.by_root = {root: Rollout(root, records[root], has_ended) for root in yielding(records)}

    def snapshot(self, root: bytes) -> tuple[Snapshot, bool]:
        """Return a rollout's state, and whether all current keys could be compared with it."""
        return self.by_root[root].snapshot(self._revision, self._digest)

    def _digest(self, prefix: str) -> str | None:
        if prefix not in self._digests and len(self._digests) < MAX_PREFIXES:
            self._digests[prefix] = current_digest(self._store, prefix)
        return self._digests.get(prefix)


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


def current_digest(store: Store, prefix: str) -> str | None:
    """Return the digest of a prefix, or None if it is unreadable or has too many keys."""
    with suppress(UnreadableError):
        return _read_digest(store, prefix)
    return None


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
