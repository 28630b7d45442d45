"""What those who follow changes were told, and whether it goes with what everybody else was told.

A :class:`Following` puts together what one watcher heard on several connections, and knows by
itself what is out of order, told twice, or half. Then

1. :func:`wrong_tellings` compares it with the answers of writes, and with other followings;
2. :func:`as_reads` and :func:`changed_keys` hand it to the judge of the whole history: whoever is
   told that a revision put a value knows what the key was then, and that no other key changed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias

from tests.linearizability import Kind, Operation, Outcome

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence
    from collections.abc import Set as AbstractSet

Held: TypeAlias = "tuple[str, int | None] | None"
"""A value and its etag, if that was told; None if the key is not there."""


class Told(NamedTuple):
    """One revision, as somebody was told of it."""

    at: float  # when all of it was known
    changes: Mapping[str, Held]
    replaced: Mapping[str, Held]  # empty, unless that was asked for


class Scope(NamedTuple):
    """The key that somebody follows, or with ``is_prefix`` all that begin so."""

    key: str
    is_prefix: bool = True

    def contains(self, key: str) -> bool:
        """Whether this one is followed."""
        return key.startswith(self.key) if self.is_prefix else key == self.key

    @property
    def last_key(self) -> str:
        """One that is followed; if possible one that nobody else writes."""
        return f"{self.key}last" if self.is_prefix else self.key


class Following:
    """What one watcher knows of some keys, from a revision on.

    They are fresh ones then. ``forgotten`` are pairs of revisions: what was behind the first, up to
    the second, could not be told any more.
    """

    def __init__(self, name: str, scope: Scope, since: int, *, previous: bool = False) -> None:
        self.name = name
        self.scope = scope
        self.since = since
        self.previous = previous
        self.revision = since  # all changes up to there are known
        self.told: dict[int, Told] = {}
        self.forgotten: list[tuple[int, int]] = []
        self.wrong: list[str] = []
        self._parts: list[dict[str, Any]] = []  # of a revision that is not whole yet
        self._versions: dict[str, tuple[int, int]] = {}  # with the revision that created the key

    def hear(self, document: dict[str, Any], at: float) -> None:
        """Take in one line that is no error."""
        revision = document["revision"]
        is_change = "key" in document
        if self._parts and (not is_change or self._parts[0]["revision"] != revision):
            self._complain(f"only half of revision {self._parts[0]['revision']}", document)
            self._parts.clear()
        if revision < self.revision + is_change:
            self._complain(f"that after all up to {self.revision}", document)
        elif is_change:
            self._parts.append(document)
            if not document.get("more"):
                self._know(revision, at)
        else:
            self.revision = revision

    def hang_up(self) -> None:
        """Forget what is not whole; it has to be told again."""
        self._parts.clear()

    def skip_to(self, revision: int) -> None:
        """It was told that what is before is forgotten."""
        if revision <= self.revision:
            self._complain("that it is compacted", {"oldest_revision": revision})
        self.forgotten.append((self.revision, revision))
        self.revision = max(revision, self.revision)

    def knows(self, revision: int) -> bool:
        """Whether it was told all that happened then."""
        is_forgotten = any(first < revision <= last for first, last in self.forgotten)
        return self.since < revision <= self.revision and not is_forgotten

    def changes_at(self, revision: int) -> Mapping[str, Held]:
        """Give what it was told of a revision."""
        return self.told[revision].changes if revision in self.told else {}

    def _know(self, revision: int, at: float) -> None:
        """A revision is whole."""
        parts, self._parts = self._parts, []
        changes = {part["key"]: held_in(part) for part in parts}
        replaced = {part["key"]: held_in(part.get("previous", {})) for part in parts}
        if len(changes) < len(parts) or not all(map(self.scope.contains, changes)):
            self._complain("that of one revision", {"keys": [part["key"] for part in parts]})
        for part in parts:
            self._count(part)
        self.revision = revision
        self.told[revision] = Told(at, changes, replaced if self.previous else {})

    def _count(self, part: dict[str, Any]) -> None:
        """Compare the numbers of a key with what was told of it before."""
        key, revision = part["key"], part["revision"]
        created_at, version = self._versions.pop(key, (revision, 0))
        if part["type"] == "put":
            numbers = part["create_revision"], part["version"]
            if not self.forgotten and numbers != (created_at, version + 1):
                self._complain(f"that instead of {created_at, version + 1}", part)
            if part["mod_revision"] != revision:
                self._complain("that of another revision", part)
            self._versions[key] = numbers

    def _complain(self, why: str, document: Mapping[str, object]) -> None:
        said = {name: str(value)[:80] for name, value in document.items()}
        self.wrong.append(f"{self.name} was told {why}: {said}")


def held_in(document: Mapping[str, Any]) -> Held:
    """Give what a change has put, or replaced."""
    if "value" not in document:
        return None
    return document["value"].rstrip(), document.get("mod_index")


def agree(one: Held | str, other: Held | str) -> bool:
    """Whether both were told the same, as far as they were told."""
    if isinstance(one, tuple) and isinstance(other, tuple) and None in {one[1], other[1]}:
        return one[0] == other[0]
    return one == other


def wrong_tellings(history: Iterable[Operation], followings: Sequence[Following]) -> list[str]:
    """Find what somebody was not told, or was told differently than others."""
    known: dict[int, dict[str, tuple[str, Held]]] = {}  # by revision and key: who says it, and what
    for operation in history:
        if operation.kind is Kind.PUT and operation.outcome is Outcome.DONE:
            assert operation.value is not None
            assert operation.revision is not None
            put = operation.value, operation.etag  # of which etcd's clients may not know the latter
            known.setdefault(operation.revision, {})[operation.key] = operation.client, put
    for following in followings:
        for revision, told in following.told.items():
            for key, held in told.changes.items():
                known.setdefault(revision, {}).setdefault(key, (following.name, held))
    return [
        f"{following.name} was told {what} of {key} at revision {revision}, {who} was told {held}"
        for following in followings
        for revision, changes in sorted(known.items())
        if following.knows(revision)
        for key, (who, held) in changes.items()
        if following.scope.contains(key)
        and not agree(what := following.changes_at(revision).get(key, "nothing"), held)
    ]


def changed_keys(
    followings: Sequence[Following], scope: Scope, revisions: Iterable[int]
) -> dict[int, AbstractSet[str]]:
    """Give which keys of a scope revisions changed, where somebody knows that who follows it."""
    return {
        revision: {key for each in followings for key in each.changes_at(revision)}
        for revision in revisions
        if any(each.scope == scope and each.knows(revision) for each in followings)
    }


def as_reads(followings: Iterable[Following]) -> list[Operation]:
    """Say it as reads: each tells what a key was at a revision, and is as old as one likes.

    Where several were told the same, it is the first who was.
    """
    reads: dict[object, Operation] = {}
    for following in followings:
        for read in reads_of(following):
            same = read.revision, read.key, read.value, read.etag
            if same not in reads or read.ended < reads[same].ended:
                reads[same] = read
    return list(reads.values())


def reads_of(following: Following) -> Iterator[Operation]:
    """Say what one was told, and what was replaced by that."""
    for revision, (at, changes, replaced) in following.told.items():
        for as_of, keys in ((revision, changes), (revision - 1, replaced)):
            for key, held in keys.items():
                value, etag = held or (None, None)
                yield Operation(
                    following.name, Kind.GET, key, 0.0, at, Outcome.DONE, value, etag, None, as_of
                )
