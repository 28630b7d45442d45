"""Builds histories with the real state machine, and reads all pages of a query."""

from bisect import bisect_left

from anchor.fsm import (
    LIMITS_GRACE_SUFFIX,
    StateMachine,
    clock_suffix,
    encode_batch,
    encode_command,
    revisions_suffix,
    wall_suffix,
)
from anchor.fsm.attribution import encode_author, encode_authors
from anchor.fsm.queries import HistorySource, WindowCache
from anchor.raft.entry import Entry, EntryKind
from tests.fsm.stores import DictStore

ALL = ((b"", None),)
START_SECONDS = 1_772_357_400  # 2026-03-01T09:30:00Z


class CountingStore(DictStore):
    """Counts the records that are read. Like a view of RocksDB, it has one iteration at a time."""

    reads = 0
    _keys = None
    _iteration = None

    def write(self, changes):
        super().write(changes)
        self._keys = None

    def get(self, key):
        self.reads += 1
        self._iteration = None
        return super().get(key)

    def iterate(self, prefix, start=b""):
        keys = self._keys = self._keys or sorted(self.records)
        iteration = self._iteration = object()
        self.reads += 1
        for index in range(bisect_left(keys, max(prefix, start, b"\x01")), len(keys)):
            assert self._iteration is iteration, "another read has moved the iterator"
            if not keys[index].startswith(prefix):
                return
            self.reads += 1
            yield keys[index], self._whole(keys[index])


class History:
    """A state machine whose wall clock starts at ``START_SECONDS`` and follows ``clock_ms``."""

    def __init__(self, *, separates=False):
        self.store = DictStore(separates=separates)
        self.machine = StateMachine(self.store)
        self.clock_ms = 1
        self.has_times = True

    def apply(self, *commands, authors=("ann",), suffix=b""):
        tags = encode_authors([encode_author(each) for each in authors]) if self.has_times else b""
        payload = encode_batch(0, 0, [encode_command(each) for each in commands], tags)
        payload += clock_suffix(self.clock_ms) + revisions_suffix(2000) + LIMITS_GRACE_SUFFIX
        if self.has_times:
            payload += wall_suffix(START_SECONDS + self.clock_ms // 1000)
        entry = Entry(self.machine.applied_index + 1, 1, EntryKind.COMMAND, payload + suffix)
        while not self.machine.apply([entry]):
            pass
        self.machine.flush()
        return self.machine.revision

    def view(self):
        return CountingStore(dict(self.store.records))


def pages(read, store, query, pause=bool):
    windows = WindowCache()
    while True:
        page = read(HistorySource(store, pause, windows), query)
        assert len(page.items) <= query.limit
        yield page
        if page.resume is None:
            return
        assert page.resume != query.position
        query = query._replace(position=page.resume)


def read_all(read, store, query, pause=bool):
    return [item for page in pages(read, store, query, pause) for item in page.items]
