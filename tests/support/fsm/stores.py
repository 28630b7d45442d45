"""An in-memory state store."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from anchor.fsm import bodies
from anchor.fsm.mvcc.skip_index import SPAN_PREFIX
from anchor.fsm.queries import ChangesQuery, HistorySource, read_changes

_AFTER_ALL = b"\xff" * 5000  # keys are shorter


@dataclass
class DictStore:
    """The simplest ``StateStore``. ``fail_writes`` simulates a full disk.

    With ``separates``, it splits large records into stubs and bodies, as from protocol 7 on.
    """

    records: dict[bytes, bytes] = field(default_factory=dict)
    writes: int = 0
    fail_writes: bool = False
    separates: bool = False

    def without_spans(self) -> dict[bytes, bytes]:
        """Return all records but the skip index, which depends on when a member has restarted."""
        return {key: each for key, each in self.records.items() if not key.startswith(SPAN_PREFIX)}

    def get(self, key: bytes) -> bytes | None:
        """Return the record at ``key``."""
        return bodies.with_value(key, self.peek(key), self.records.get)

    def peek(self, key: bytes) -> bytes | None:
        """Return the record at ``key``, or its Stub."""
        record = self.records.get(key)
        is_stub = record and key[:1] == b"k" and record[0] == bodies.STUB_FORMAT
        return bodies.decode_stub(record) if is_stub else record

    def peek_many(self, keys: list[bytes]) -> list[bytes | None]:
        return [self.peek(key) for key in keys]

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
        for key, record in changes.items() if self.separates else ():
            if record is not None and bodies.is_large(key, record):
                self.records[key] = bodies.encode_stub(record)
                self.records[bodies.body_key(key, record)] = record
        for start, end in getattr(changes, "gaps", ()):
            assert not [key for key in self.records if start <= key < end]

    def iterate(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Return the items with ``prefix`` from ``start`` on, in order."""
        start, end = max(prefix, start), _end_of(prefix)
        found = [key for key in self.records if start <= key < end and not _is_body(key)]
        found.sort()
        return iter([(key, self._whole(key)) for key in found])

    def _whole(self, key):
        record = self.records[key]
        return DictStore.get(self, key) if record[:1] == b"\xfe" else record

    def scan(self, start: bytes, **_options: bool) -> Iterator[tuple[bytes, bytes]]:
        return self.iterate(b"", start)


def _is_body(key):
    return len(key) > 2 and key[:2] in (b"\0b", b"\0k")


def _end_of(prefix: bytes) -> bytes:
    """Return the first key after all that start with ``prefix``."""
    begin = prefix.rstrip(b"\xff")
    return begin[:-1] + bytes((begin[-1] + 1,)) if begin else _AFTER_ALL


def stamp_of(store, revision):
    """Return the time, author and message of a revision, as a query of the history does."""
    query = ChangesQuery(((b"", None),), revision - 1, revision, limit=1)
    return read_changes(HistorySource(store), query).items[0].stamp
