"""Checks the arguments that select keys and points, and builds the readers for them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.client.core.arguments import to_bytes, to_int, to_revision
from anchor.client.history.points import Point, to_point
from anchor.client.history.reader import DiffReader, LogReader

if TYPE_CHECKING:
    from anchor.client.history.reader import Call


def log_reader(  # noqa: PLR0913 - the query's options
    call: Call,
    keys: dict[str, object],
    since: object,
    until: object,
    limit: object,
    *,
    values: bool,
) -> LogReader:
    """Return the reader for ``log``. Raises TypeError or ValueError."""
    points = {"since": _optional_point(since, "since"), "until": _optional_point(until, "until")}
    query = keys | points | {"values": "true" if values else None}
    return LogReader(call, query, _optional_limit(limit))


def diff_reader(call: Call, keys: dict[str, object], from_: object, to: object) -> DiffReader:
    """Return the reader for ``diff``. Raises TypeError or ValueError."""
    return DiffReader(
        call, keys | {"from": to_point(from_, "from_"), "to": _optional_point(to, "to")}
    )


def selection(prefix: object, key: object, *, readable: bool) -> dict[str, object]:
    """Return the parameters that select the keys. Raises TypeError or ValueError."""
    query: dict[str, object] = {"readable": "true"} if readable else {}
    prefix = to_bytes(prefix, "prefix")
    if key is None:
        return query | {"prefix": prefix}
    if prefix:
        raise ValueError("pass either a prefix or a key, not both")
    if not (key := to_bytes(key, "key")):
        raise ValueError("a key must have at least one byte")
    return query | {"key": key}


def _optional_point(value: object, name: str) -> Point | None:
    return None if value is None else to_point(value, name)


def _optional_limit(value: object) -> int | None:
    if value is None:
        return None
    if (limit := to_int(value, "limit")) < 1:
        raise ValueError(f"limit must be at least 1, not {limit}")
    return limit


def read_point(revision: object, at: object) -> int | Point | None:
    """Return the revision of a read, or the point that a node must resolve, or None for now."""
    if at is None:
        return None if revision is None else to_revision(revision, "revision")
    if revision is not None:
        raise ValueError("pass either revision or at, not both")
    return to_point(at, "at")
