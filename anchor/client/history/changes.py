"""The results of ``log`` and ``diff``, and their JSON parsers."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import Any, Literal

from anchor.client.entries import Entry, bytes_of, entry_in


@dataclass(frozen=True, slots=True)
class HistoryChange:
    """A change to a key, with its time (in UTC), its author and the message of its write.

    ``time`` and ``author`` are None for a revision from before the cluster recorded them. ``entry``
    and ``previous`` are the key's states after and before the change. They are None if the key did
    not exist, or if values were not requested.
    """

    revision: int
    type: Literal["put", "delete", "expire"]
    key: bytes
    time: datetime | None = None
    author: str | None = None
    message: str = ""
    entry: Entry | None = None
    previous: Entry | None = None

    @property
    def value(self) -> bytes | None:
        """The new value, or None if the key was deleted or values were not requested."""
        return None if self.entry is None else self.entry.value


@dataclass(frozen=True, slots=True)
class Difference:
    """A key's states at two points. A state is None if the key did not exist then."""

    key: bytes
    old: Entry | None
    new: Entry | None

    @property
    def type(self) -> Literal["added", "removed", "changed"]:
        """What happened to the key between the two points."""
        if self.old is None:
            return "added"
        return "removed" if self.new is None else "changed"


def logged_change_in(fields: dict[str, Any]) -> HistoryChange:
    """Parse a change of ``GET /history``. Raises KeyError, TypeError or ValueError."""
    key, time, author = _key_in(fields), fields["time"], fields["author"]
    if fields["type"] not in {"put", "delete", "expire"}:
        raise ValueError(fields["type"])
    return HistoryChange(
        int(fields["revision"]),
        fields["type"],
        key,
        None if time is None else datetime.fromisoformat(time),
        None if author is None else str(author),
        str(fields.get("message") or ""),
        entry_in(fields, key) if "value" in fields else None,
        _state_in(fields.get("previous"), key),
    )


def difference_in(fields: dict[str, Any]) -> Difference:
    """Parse a difference of ``GET /diff``. Raises KeyError, TypeError or ValueError."""
    key = _key_in(fields)
    return Difference(key, _state_in(fields["old"], key), _state_in(fields["new"], key))


def _key_in(fields: dict[str, Any]) -> bytes:
    return bytes_of(fields["key"], fields.get("key_encoding", "utf-8"))


def _state_in(fields: dict[str, Any] | None, key: bytes) -> Entry | None:
    return None if fields is None else entry_in(fields, key)
