"""Builds histories with the real state machine, and reads all pages of a query."""

from bisect import bisect_left
from itertools import pairwise

from anchor.fsm import (
    LIMITS_GRACE_SUFFIX,
    CloseSession,
    Compact,
    DeleteRange,
    Lifetime,
    OpenSession,
    Put,
    StateMachine,
    Transaction,
    Write,
    clock_suffix,
    encode_batch,
    encode_command,
    revisions_suffix,
    session_id,
    wall_suffix,
)
from anchor.fsm.attribution import encode_author, encode_authors
from anchor.fsm.queries import HistorySource, WindowCache
from anchor.raft.entry import Entry, EntryKind
from anchor.security.permissions import prefix_range, single_key_range
from tests.support.fsm.stores import DictStore

ALL = ((b"", None),)
KEYS = [b"a", b"a\0", b"a/1", b"a/10", b"a/2", b"a\xff", b"a\xff\xff", b"b", b"b/1", b"k", b"\xff"]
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


def random_command(rng, revision):
    key, number = rng.choice(KEYS), rng.randint(1, 2)
    value = rng.choice((b"", b"1", b"ka/1"))
    lifetime = rng.choice((None, None, Lifetime(1000), Lifetime(session=session_id(number))))
    puts = tuple(Put(each, value, lifetime) for each in rng.sample(KEYS, 5))
    commands = {
        OpenSession(rng.choice((1000, 9000)), 1 + rng.getrandbits(60), 10, number): 4,
        Transaction(success=puts): 4,
        Write(key, value, lifetime=lifetime): 8,
        Write(key, None): 2,
        CloseSession(number): 1,
        Transaction(success=(DeleteRange(key, b"b/2"),)): 1,
        Compact(max(0, revision - rng.randint(0, 40))): 0.3,
    }
    return rng.choices(list(commands), list(commands.values()))[0]


def random_ranges(rng):
    key = rng.choice(KEYS)
    bounds = sorted(rng.sample([*KEYS, b"a/", b"a/1\0\0", b"c"], 4))
    several = tuple(pairwise(bounds))[::2]
    all_singly = tuple(single_key_range(each) for each in KEYS if each != b"a")
    return rng.choice(
        (ALL, (), (single_key_range(key),), (prefix_range(key),), several, all_singly)
    )


def run_one(position):
    def race(_source, *searches):
        try:
            while True:
                next(searches[position])
        except StopIteration as stop:
            return stop.value

    return race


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
