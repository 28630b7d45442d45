"""An in-memory state store."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from anchor.fsm.queries import ChangesQuery, HistorySource, read_changes

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping


_AFTER_ALL = b"\xff" * 5000  # keys are shorter


@dataclass
class DictStore:
    """The simplest ``StateStore``. ``fail_writes`` simulates a full disk."""

    records: dict[bytes, bytes] = field(default_factory=dict)
    writes: int = 0
    fail_writes: bool = False

    def get(self, key: bytes) -> bytes | None:
        """Return the record at ``key``."""
        return self.records.get(key)

    def get_many(self, keys: list[bytes]) -> list[bytes | None]:
        """Return the records at ``keys``."""
        return [self.get(key) for key in keys]

    def write(self, changes: Mapping[bytes, bytes | None]) -> None:
        """Apply all changes atomically."""
        if self.fail_writes:
            raise OSError("no space left")
        self.writes += 1
        for key, record in changes.items():
            if record is None:
                self.records.pop(key, None)
            else:
                self.records[key] = record
        for start, end in getattr(changes, "gaps", ()):
            assert not [key for key in self.records if start <= key < end]

    def iterate(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Return the items with ``prefix`` from ``start`` on, in order."""
        start, end = max(prefix, start), _end_of(prefix)
        found = [key for key in self.records if start <= key < end]
        found.sort()
        return iter([(key, self.records[key]) for key in found])

    def scan(self, start: bytes, **_options: bool) -> Iterator[tuple[bytes, bytes]]:
        return self.iterate(b"", start)


def _end_of(prefix: bytes) -> bytes:
    """Return the first key after all that start with ``prefix``."""
    begin = prefix.rstrip(b"\xff")
    return begin[:-1] + bytes((begin[-1] + 1,)) if begin else _AFTER_ALL


def stamp_of(store, revision):
    """Return the time, author and message of a revision, as a query of the history does."""
    query = ChangesQuery(((b"", None),), revision - 1, revision, limit=1)
    return read_changes(HistorySource(store), query).items[0].stamp
