"""Transcripts of what was asked and answered, and how those of two versions differ.

A transcript is a list of steps, each a question and its answer as JSON knows it. Two runs of the
same scenario never say quite the same: indexes, terms, times, ports and ids are others. So they
are made equal first:

- ``Names`` are for words that a scenario knows: an address becomes ``<node1>``.
- The index of a write (:data:`INDEXES`) becomes the step that showed it first: which write an
  answer means is compared, what index that got is not.
- Of what is measured or drawn (:data:`ANY`) only the type is left.

Then a later version may add fields, and nothing else: :func:`differences`.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias

if TYPE_CHECKING:
    from collections.abc import Container, Iterator, Mapping, Sequence

Json: TypeAlias = Any  # what json.loads gives

INDEXES = {"mod_index", "create_index", "ETag"}

REVISIONS = {"X-Revision", "revision", "create_revision", "mod_revision", "oldest_revision"}
"""These are equal in two runs only if both make the same changes to a new cluster."""

ANY = REVISIONS | {
    # of the log and the cluster
    "term", "X-Raft-Term", "X-Applied-Index", "commit_index", "applied_index", "last_log_index",
    "first_log_index", "snapshot_index", "snapshot_time", "configuration_index", "match_index",
    "lag", "replication_lag", "digest", "cluster_id", "incarnation", "last_included_index",
    "last_included_term", "last_log_term",
    # of the moment and the machine
    "Date", "time", "created", "uptime_seconds", "last_contact_ms", "round_trip_ms", "requests",
    "disk", "sessions", "number", "bytes",
    "leaderless_seconds", "ends",
    # of the version
    "protocol_version", "newest_protocol", "oldest_protocol",
    # for people: a sentence may always be said better
    "detail", "title", "message",
}  # fmt: skip

# Among words: numbers, times, sizes, digests.
VALUE = re.compile(r"(?=.*[0-9])[0-9a-fTZ.:,+-]+")

# Names with two meanings: of a release, and of a key; of an event, and of a key.
MEASURED = {"version": str, "next": int}

# What is null until it is known, as it happens.
UNKNOWN_AT_FIRST = {"snapshot_time": "str"} | dict.fromkeys(
    ("last_contact_ms", "round_trip_ms", "match_index", "lag", "p50", "p99"), "a number"
)


class Step(NamedTuple):
    """One question, in the scenario's words, and the answer."""

    asked: str
    answer: Json


class Difference(NamedTuple):
    """One thing that an old version says and the new one does not."""

    asked: str
    where: str  # in the answer: names and positions, with a slash between them
    old: Json
    new: Json


class Missing:
    """Nothing is there."""

    def __repr__(self) -> str:
        return "nothing"


def differences(old: Sequence[Step], new: Sequence[Step]) -> Iterator[Difference]:
    """Give what is missing or changed; both are equalised."""
    for before, after in zip(old, new, strict=True):
        if before.asked != after.asked:  # it went another way, after what differed before
            yield Difference(before.asked, "", before.asked, after.asked)
            return
        yield from _between(before.answer, after.answer, before.asked, "")


def _between(old: Json, new: Json, asked: str, where: str) -> Iterator[Difference]:
    if isinstance(old, dict) and isinstance(new, dict):
        for name, value in old.items():
            yield from _between(value, new.get(name, Missing()), asked, f"{where}/{name}")
    elif isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        for position, (before, after) in enumerate(zip(old, new, strict=True)):
            yield from _between(before, after, asked, f"{where}/{position}")
    elif old != new or type(old) is not type(new):
        yield Difference(asked, where, old, new)


def equalised(
    steps: Sequence[Step], names: Mapping[str, str], varying: Container[str] = ANY
) -> list[Step]:
    """Make what differs from run to run equal; ``names`` says what words stand for."""
    equal = _Equaliser(names, varying)
    return [equal.step(number, step) for number, step in enumerate(steps)]


class _Equaliser:
    def __init__(self, names: Mapping[str, str], varying: Container[str]) -> None:
        self._names = names
        self._varying = varying
        longest_first = sorted(names, key=len, reverse=True)
        self._known = re.compile("|".join(map(re.escape, longest_first)) or r"(?!)")
        self._indexes: dict[str, str] = {}
        self._shown = 0  # indexes that this step was the first to show

    def step(self, number: int, step: Step) -> Step:
        self._number, self._shown = number, 0
        return Step(self._named(step.asked), self._equal(step.answer, ""))

    def _named(self, text: str) -> str:
        return self._known.sub(lambda found: self._names[found[0]], text)

    def _equal(self, value: Json, field: str) -> Json:
        if isinstance(value, dict) and field not in self._varying:
            return {
                self._named(str(name)): self._equal(each, field if field == "rows" else str(name))
                for name, each in value.items()
            }
        if isinstance(value, list) and field not in self._varying:
            return [self._equal(each, field) for each in value]
        if field in INDEXES and (number := re.search("[1-9][0-9]*", str(value))):
            return str(value).replace(number[0], self._index(number[0]))
        if field in {"rows", "words"} and VALUE.fullmatch(self._named(value)):
            return "a value"
        if field in self._varying or isinstance(value, MEASURED.get(field, ())):
            return _kind(value, field)
        return self._named(value) if isinstance(value, str) else value

    def _index(self, index: str) -> str:
        if index not in self._indexes:
            self._shown += 1
            self._indexes[index] = f"<index {self._shown} of step {self._number}>"
        return self._indexes[index]


def _kind(value: Json, field: str) -> Json:
    """Of what type it is: whole or not, a number is a number."""
    if isinstance(value, dict):
        return {name: _kind(each, name) for name, each in value.items()}
    if isinstance(value, list):
        return [_kind(each, field) for each in value]
    if value is None:
        return UNKNOWN_AT_FIRST.get(field)
    if isinstance(value, int | float) and not isinstance(value, bool):
        return "a number"
    return type(value).__name__
