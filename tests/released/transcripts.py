"""Transcripts of requests and responses, and their comparison between two versions.

A transcript is a list of steps, each a request label and its response as JSON. Indexes, terms,
times, ports and IDs differ between any two runs, so transcripts are normalized first:

- ``names`` replaces values that the scenario knows: an address becomes ``<node1>``.
- A write's log index (:data:`INDEXES`) becomes the number of the step that first showed it, so the
  comparison checks which write a response refers to.
- Measured and random values (:data:`ANY`) are reduced to their type.

After that, a later version may only add fields (:func:`differences`).
"""

from __future__ import annotations

import re
from collections.abc import Container, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

type Json = Any  # what json.loads gives

INDEXES = {"mod_index", "create_index", "ETag"}

REVISIONS = {"X-Revision", "revision", "create_revision", "mod_revision", "oldest_revision"}
"""These are equal in two runs only if both make the same changes to a new cluster."""

ANY = REVISIONS | {
    # log and cluster state
    "term", "X-Raft-Term", "X-Applied-Index", "commit_index", "applied_index", "last_log_index",
    "first_log_index", "snapshot_index", "snapshot_time", "configuration_index", "match_index",
    "lag", "replication_lag", "digest", "cluster_id", "incarnation", "last_included_index",
    "last_included_term", "last_log_term",
    "caught_up",  # false from each of the leader's quorum checks until the member's next response
    # time and machine
    "Date", "time", "created", "uptime_seconds", "last_contact_ms", "round_trip_ms", "requests",
    "disk", "sessions", "number", "bytes",
    "leaderless_seconds", "ends",
    # version
    "protocol_version", "newest_protocol", "oldest_protocol",
    # human-readable text, which may be reworded
    "detail", "title", "message",
}  # fmt: skip

# Numbers, times, sizes and digests in text output.
VALUE = re.compile(r"(?=.*[0-9])[0-9a-fTZ.:,+-]+")

# Fields with two meanings, and the type of the one that varies: a release's version (not a key's),
# and the next event number (not the next key).
MEASURED = {"version": str, "next": int}

# Fields that are null until a value is known, which depends on timing.
UNKNOWN_AT_FIRST = {"snapshot_time": "str"} | dict.fromkeys(
    ("last_contact_ms", "round_trip_ms", "match_index", "lag", "p50", "p99"), "a number"
)


class Step(NamedTuple):
    """A request label and its response."""

    request: str
    response: Json


class Difference(NamedTuple):
    """A part of the old version's response that the new version changed or omitted."""

    request: str
    where: str  # path in the response: field names and list positions, joined by slashes
    old: Json
    new: Json


class Missing:
    """Stands for an absent field."""

    def __repr__(self) -> str:
        return "nothing"


def differences(old: Sequence[Step], new: Sequence[Step]) -> Iterator[Difference]:
    """Yield what is missing or changed. Both transcripts must be normalized."""
    for before, after in zip(old, new, strict=True):
        if before.request != after.request:  # the scenario diverged after an earlier difference
            yield Difference(before.request, "", before.request, after.request)
            return
        yield from _between(before.response, after.response, before.request, "")


def _between(old: Json, new: Json, request: str, where: str) -> Iterator[Difference]:
    if isinstance(old, dict) and isinstance(new, dict):
        for name, value in old.items():
            yield from _between(value, new.get(name, Missing()), request, f"{where}/{name}")
    elif isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        for position, (before, after) in enumerate(zip(old, new, strict=True)):
            yield from _between(before, after, request, f"{where}/{position}")
    elif old != new or type(old) is not type(new):
        yield Difference(request, where, old, new)


def normalized(
    steps: Sequence[Step], names: Mapping[str, str], varying: Container[str] = ANY
) -> list[Step]:
    """Normalize what differs between runs. ``names`` maps run-specific text to placeholders."""
    normalizer = _Normalizer(names, varying)
    return [normalizer.step(number, step) for number, step in enumerate(steps)]


class _Normalizer:
    def __init__(self, names: Mapping[str, str], varying: Container[str]) -> None:
        self._names = names
        self._varying = varying
        longest_first = sorted(names, key=len, reverse=True)
        self._known = re.compile("|".join(map(re.escape, longest_first)) or r"(?!)")
        self._indexes: dict[str, str] = {}
        self._new_index_count = 0  # number of indexes first seen in this step

    def step(self, number: int, step: Step) -> Step:
        self._number, self._new_index_count = number, 0
        return Step(self._replace_names(step.request), self._normalize(step.response, ""))

    def _replace_names(self, text: str) -> str:
        return self._known.sub(lambda found: self._names[found[0]], text)

    def _normalize(self, value: Json, field: str) -> Json:
        if isinstance(value, dict) and field not in self._varying:
            if {"reason", "effect"} <= value.keys():  # an error's reason is human-readable text
                value = value | {"reason": _type_of(value["reason"], "reason")}
            return {
                self._replace_names(str(name)): self._normalize(
                    each, field if field == "rows" else str(name)
                )
                for name, each in value.items()
            }
        if isinstance(value, list) and field not in self._varying:
            return [self._normalize(each, field) for each in value]
        if field in INDEXES and (number := re.search("[1-9][0-9]*", str(value))):
            return str(value).replace(number[0], self._index(number[0]))
        if field in {"rows", "words"} and VALUE.fullmatch(self._replace_names(value)):
            return "a value"
        if field in self._varying or isinstance(value, MEASURED.get(field, ())):
            return _type_of(value, field)
        return self._replace_names(value) if isinstance(value, str) else value

    def _index(self, index: str) -> str:
        if index not in self._indexes:
            self._new_index_count += 1
            self._indexes[index] = f"<index {self._new_index_count} of step {self._number}>"
        return self._indexes[index]


def _type_of(value: Json, field: str) -> Json:
    """Reduce a value to its type. Integers and floats count as one type."""
    if isinstance(value, dict):
        return {name: _type_of(each, name) for name, each in value.items()}
    if isinstance(value, list):
        return [_type_of(each, field) for each in value]
    if value is None:
        return UNKNOWN_AT_FIRST.get(field)
    if isinstance(value, int | float) and not isinstance(value, bool):
        return "a number"
    return type(value).__name__
