"""Records watch events and checks them against writes and against other watchers.

A :class:`WatchLog` combines one watcher's events across connections, and detects reordered,
duplicate and incomplete revisions on its own. In addition:

1. :func:`check_events` compares it with the responses to writes and with other logs.
2. :func:`as_reads` and :func:`changed_keys` feed it to the linearizability checker: an event shows
   a key's value at a revision, and that no other watched key changed in that revision.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from typing import Any, NamedTuple

from tests.support.linearizability import Kind, Operation, Outcome

type Value = tuple[str, int | None] | None
"""A value and its ETag, if known; None for an absent key."""


class RevisionEvents(NamedTuple):
    """The events of one revision, as a watcher received them."""

    at: float  # when the last event arrived
    changes: Mapping[str, Value]
    replaced: Mapping[str, Value]  # previous values, if requested


class Scope(NamedTuple):
    """A watched key, or a prefix if ``is_prefix``."""

    key: str
    is_prefix: bool = True

    def contains(self, key: str) -> bool:
        """Return whether the key is in this scope."""
        return key.startswith(self.key) if self.is_prefix else key == self.key

    @property
    def last_key(self) -> str:
        """A key in this scope, if possible one that no client writes."""
        return f"{self.key}last" if self.is_prefix else self.key


class WatchLog:
    """One watcher's events after revision ``since``, at which none of its keys exists.

    ``gaps`` has the revision ranges (first, last] that were compacted before it received them.
    """

    def __init__(self, name: str, scope: Scope, since: int, *, previous: bool = False) -> None:
        self.name = name
        self.scope = scope
        self.since = since
        self.previous = previous
        self.revision = since  # all changes up to this revision have been received
        self.revisions: dict[int, RevisionEvents] = {}
        self.gaps: list[tuple[int, int]] = []
        self.without_previous: list[int] = []  # revisions whose previous values were compacted
        self.failures: list[str] = []
        self._partial: list[dict[str, Any]] = []  # events of an incomplete revision
        self._versions: dict[str, tuple[int, int]] = {}  # (create revision, version) by key

    def receive(self, document: dict[str, Any], at: float) -> None:
        """Process one event or progress line."""
        revision = document["revision"]
        is_change = "key" in document
        if self._partial and (not is_change or self._partial[0]["revision"] != revision):
            self._report(f"an incomplete revision {self._partial[0]['revision']}", document)
            self._partial.clear()
        if revision < self.revision + is_change:
            self._report(f"an old event after revision {self.revision}", document)
        elif is_change:
            self._partial.append(document)
            if not document.get("more"):
                self._complete_revision(revision, at)
        else:
            self.revision = revision

    def drop_partial(self) -> None:
        """Drop an incomplete revision, which the next connection must deliver again."""
        self._partial.clear()

    def skip_to(self, revision: int) -> None:
        """Record that the revisions up to this one were compacted."""
        if revision <= self.revision:
            self._report("a spurious compaction error", {"oldest_revision": revision})
        self.gaps.append((self.revision, revision))
        self.revision = max(revision, self.revision)

    def covers(self, revision: int) -> bool:
        """Return whether the log has all events of this revision."""
        is_in_gap = any(first < revision <= last for first, last in self.gaps)
        return self.since < revision <= self.revision and not is_in_gap

    def changes_at(self, revision: int) -> Mapping[str, Value]:
        """Return the changes received for a revision."""
        return self.revisions[revision].changes if revision in self.revisions else {}

    def _complete_revision(self, revision: int, at: float) -> None:
        """Record a complete revision."""
        parts, self._partial = self._partial, []
        changes = {part["key"]: value_in(part) for part in parts}
        replaced = {part["key"]: value_in(part.get("previous", {})) for part in parts}
        if any(part.get("previous_compacted") for part in parts):
            self.without_previous.append(revision)
            replaced = {}
        if len(changes) < len(parts) or not all(map(self.scope.contains, changes)):
            self._report("duplicate or unwatched keys", {"keys": [part["key"] for part in parts]})
        for part in parts:
            self._check_version(part)
        self.revision = revision
        self.revisions[revision] = RevisionEvents(at, changes, replaced if self.previous else {})

    def _check_version(self, part: dict[str, Any]) -> None:
        """Check an event's version and revisions against the key's earlier events."""
        key, revision = part["key"], part["revision"]
        created_at, version = self._versions.pop(key, (revision, 0))
        if part["type"] == "put":
            numbers = part["create_revision"], part["version"]
            if not self.gaps and numbers != (created_at, version + 1):
                self._report(f"a version other than {created_at, version + 1}", part)
            if part["mod_revision"] != revision:
                self._report("a wrong mod_revision", part)
            self._versions[key] = numbers

    def _report(self, problem: str, document: Mapping[str, object]) -> None:
        summary = {name: str(value)[:80] for name, value in document.items()}
        self.failures.append(f"{self.name} received {problem}: {summary}")


def value_in(document: Mapping[str, Any]) -> Value:
    """Return the value and ETag in an event, or None for a deletion."""
    if "value" not in document:
        return None
    return document["value"].rstrip(), document.get("mod_index")


def agree(one: Value | str, other: Value | str) -> bool:
    """Return whether two values are equal, ignoring an unknown ETag."""
    if isinstance(one, tuple) and isinstance(other, tuple) and None in {one[1], other[1]}:
        return one[0] == other[0]
    return one == other


def check_events(history: Iterable[Operation], logs: Sequence[WatchLog]) -> list[str]:
    """Report events that are missing or differ from a write's response or another log."""
    known: dict[int, dict[str, tuple[str, Value]]] = {}  # by revision and key: source and value
    for operation in history:
        if operation.kind is Kind.PUT and operation.outcome is Outcome.DONE:
            assert operation.value is not None
            assert operation.revision is not None
            put = operation.value, operation.etag  # an etcd client may not know the ETag
            known.setdefault(operation.revision, {})[operation.key] = operation.client, put
    for log in logs:
        for revision, events in log.revisions.items():
            for key, expected in events.changes.items():
                known.setdefault(revision, {}).setdefault(key, (log.name, expected))
    return [
        f"{log.name} received {actual} for {key} at revision {revision}; {source} saw {expected}"
        for log in logs
        for revision, changes in sorted(known.items())
        if log.covers(revision)
        for key, (source, expected) in changes.items()
        if log.scope.contains(key)
        and not agree(actual := log.changes_at(revision).get(key, "nothing"), expected)
    ]


def changed_keys(
    logs: Sequence[WatchLog], scope: Scope, revisions: Iterable[int]
) -> dict[int, AbstractSet[str]]:
    """Return the changed keys of each revision that a watcher of the whole scope received."""
    return {
        revision: {key for each in logs for key in each.changes_at(revision)}
        for revision in revisions
        if any(each.scope == scope and each.covers(revision) for each in logs)
    }


def as_reads(logs: Iterable[WatchLog]) -> list[Operation]:
    """Convert events to reads at their revisions, which may be arbitrarily stale.

    Of identical events, the one that arrived first is kept.
    """
    reads: dict[object, Operation] = {}
    for log in logs:
        for read in reads_of(log):
            same = read.revision, read.key, read.value, read.etag
            if same not in reads or read.ended < reads[same].ended:
                reads[same] = read
    return list(reads.values())


def reads_of(log: WatchLog) -> Iterator[Operation]:
    """Yield a read for each new and each previous value in a log."""
    for revision, (at, changes, replaced) in log.revisions.items():
        for as_of, keys in ((revision, changes), (revision - 1, replaced)):
            for key, stored in keys.items():
                value, etag = stored or (None, None)
                yield Operation(
                    log.name, Kind.GET, key, 0.0, at, Outcome.DONE, value, etag, None, as_of
                )
