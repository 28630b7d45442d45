"""Chooses the changes that ``log`` shows: by their author, and without routine records.

Rollouts and jobs may have any name, so a key such as ``inventory/hosts/db:5432`` only looks like a
record. The values of one change decide for all similar keys of its directory.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from anchor.cli.remote.history import LogQuery
from anchor.conventions.points import Point

if TYPE_CHECKING:
    from anchor.cli.remote.history import Source
    from anchor.client import HistoryChange

RECORD_PREFIXES = (b"rollouts/", b"jobs/")  # A query below them is one for the records.

_MAX_LOOKUPS = 200  # Further records are shown.
_RECORD = re.compile(
    rb"(.+?/hosts/)[^/]*:.+"
    rb"|(.+/attempts/)[0-9a-f]{16}"
    rb"|(.+/proven/)(?:probation-|will-)?[0-9a-f]{16,32}"
    rb"|(.+\.ticks)"
    rb"|(?P<turn>.+/turn/)[0-9a-f]{16}(?:\.limit=[0-9]+)?",
    re.DOTALL,
)


class LogFilter:
    """The filter for one query. It reads values from the source, and so raises its errors."""

    def __init__(self, source: Source, author: str | None, *, hides_records: bool) -> None:
        self.has_hidden_records = False
        self._source = source
        self._author = author
        self._hides_records = hides_records
        self._has_records: dict[bytes, bool] = {}  # by directory, or by the key of a job

    def shows(self, change: HistoryChange) -> bool:
        """Return whether the change belongs in the output."""
        if self._author is not None and change.author != self._author:
            return False
        if self._hides_records and self._is_record(change):
            self.has_hidden_records = True
            return False
        return True

    def _is_record(self, change: HistoryChange) -> bool:
        if not (match := _RECORD.fullmatch(change.key)):
            return False
        place = b"".join(match.groups(b""))
        if place not in self._has_records and len(self._has_records) < _MAX_LOOKUPS:
            self._has_records[place] = self._holds_record(change, is_turn=bool(match["turn"]))
        return self._has_records.get(place, False)

    def _holds_record(self, change: HistoryChange, *, is_turn: bool) -> bool:
        from anchor.cli.planned_writes.coordination import is_record  # noqa: PLC0415 - slow to import

        since, until = Point(change.revision - 1), Point(change.revision)
        query = LogQuery(change.key, is_exact=True, since=since, until=until, with_values=True)
        changes = self._source.log(query)
        states = [state for each in changes for state in (each.entry, each.previous) if state]
        if is_turn:  # the key of a lock, whose value proves nothing
            return any(each.expires for each in states)
        return is_record(change.key, *states)
