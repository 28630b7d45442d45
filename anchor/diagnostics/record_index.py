"""Keeps the records below a prefix in memory, so that a search need not read other keys again.

The first update scans the prefix. Later ones read the names of the changed keys from the history,
and then only the records among them. All reads of one update use the same revision, because a
verdict can depend on the absence of a key. They raise NodeError.
"""

from __future__ import annotations

from bisect import bisect_left
from contextlib import closing, suppress
from typing import TYPE_CHECKING

from anchor.event_loop.yielding import yielding
from anchor.fsm.encoding.records import value_of
from anchor.node.consistency import Consistency
from anchor.node.reads.context import ReadContext
from anchor.node.reads.history import HistoryRequest
from anchor.replica.errors import BeforeHistory
from anchor.security.permissions import prefix_range, single_key_range

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.fsm import KeyRange
    from anchor.node.store import Store

MAX_BYTES = 32 << 20  # of the keys and values in one index
MAX_CHANGES = 100_000  # A scan is usually faster than reading more of the history.
_PAGE_CHANGES = 1000
_TIMEOUT_SECONDS = 2.0


def changed_keys(
    store: Store, ranges: tuple[KeyRange, ...], since: int, until: int
) -> Iterator[bytes | None]:
    """Yield the key of each change after ``since``. A final None stands for any key."""
    if since == until or not ranges:
        return
    request = HistoryRequest.first_change(ranges, since, until)._replace(limit=_PAGE_CHANGES)
    count = 0
    with suppress(BeforeHistory):
        while store.state.compacted <= since < until and count < MAX_CHANGES:
            page = store.reads.history_changes(request, Consistency.STALE, _TIMEOUT_SECONDS)
            yield from (each.key for each in yielding(page.items))
            if page.cursor is None:
                return
            request, count = request._replace(cursor=page.cursor), count + len(page.items)
    yield None


def has_changed(store: Store, ranges: tuple[KeyRange, ...], since: int, until: int) -> bool:
    """Return whether any key in the ranges may have changed."""
    return any(True for _ in changed_keys(store, ranges, since, until))


def keys_within(keys: list[bytes], ranges: tuple[KeyRange, ...]) -> list[bytes]:
    """Return those of some sorted keys that are in the ranges."""
    found = []
    for start, end in ranges:
        found += keys[bisect_left(keys, start) : None if end is None else bisect_left(keys, end)]
    return found


class RecordIndex[T]:
    """The first ``limit`` records below a prefix, in ``groups`` that each get one verdict.

    ``parse`` gets the keys that pass ``may_be_record``. It returns the group and the record, or
    None. The owner clears ``stale``, the names of the groups that have changed or disappeared.
    """

    def __init__(
        self,
        prefix: bytes,
        limit: int,
        may_be_record: Callable[[bytes], object],
        parse: Callable[[bytes, bytes], tuple[bytes, T] | None],
    ) -> None:
        self._range, self._limit = prefix_range(prefix), limit
        self._may_be_record, self._parse = may_be_record, parse
        self.groups: dict[bytes, dict[bytes, T]] = {}
        self.stale: set[bytes] = set()
        self.end: bytes | None = None  # the record that exceeded a limit
        self._places: dict[bytes, tuple[bytes, int]] = {}  # each key's group and size
        self._size_bytes = 0
        self._revision = -1

    def update(self, store: Store, revision: int) -> None:
        """Bring the records to a revision."""
        keys = self._changed_records(store, revision)
        self._revision = -1  # If a read fails, the next update scans.
        with closing(ReadContext()) as context:
            for key in yielding(keys or ()):
                self._remove(key)
                for _, stored in store.reads.scan(single_key_range(key), revision, context).read():
                    self._add(key, value_of(stored))
                if self._is_full():
                    break
            if keys is None or (keys and self._is_full()):
                self._scan(store, revision, context)
        self._revision = revision

    def _changed_records(self, store: Store, revision: int) -> set[bytes] | None:
        """Return the keys to read again, or None if that needs a scan."""
        keys: set[bytes] = set()
        for key in changed_keys(store, (self._range,), self._revision, revision):
            if key is None or len(keys) > self._limit:
                return None
            if self._may_be_record(key):
                keys.add(key)
        return None if keys and self.end else keys

    def _scan(self, store: Store, revision: int, context: ReadContext) -> None:
        records = store.reads.scan(self._range, revision, context)
        records.pin()
        for key in yielding([*self._places]):
            self._remove(key)
        self.end = None
        for key, stored in yielding(records.read()):
            if self._may_be_record(key):
                self._add(key, value_of(stored))
                if self._is_full():
                    self.end = key
                    return

    def _is_full(self) -> bool:
        return len(self._places) > self._limit or self._size_bytes > MAX_BYTES

    def _add(self, key: bytes, value: bytes) -> None:
        if parsed := self._parse(key, value):
            group, record = parsed
            self.groups.setdefault(group, {})[key] = record
            self._places[key] = group, len(key) + len(value)
            self._size_bytes += len(key) + len(value)
            self.stale.add(group)

    def _remove(self, key: bytes) -> None:
        if key in self._places:
            group, size_bytes = self._places.pop(key)
            self._size_bytes -= size_bytes
            del self.groups[group][key]
            if not self.groups[group]:
                del self.groups[group]
            self.stale.add(group)
