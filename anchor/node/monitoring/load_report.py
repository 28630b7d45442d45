"""A member's report of its load, and the sum of the reports of all members.

In a report, keys are in base64, and a row is a list of its name's fields and its ``Counts``.
"""

from __future__ import annotations

import time
from base64 import b64decode, b64encode
from collections import deque
from functools import partial
from hashlib import blake2b
from operator import add
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias

from anchor.event_loop.yielding import Yielder
from anchor.fsm import KEY_PREFIX
from anchor.node.recorders.load_meter import LoadMeter
from anchor.security.permissions import ALL_KEYS, contains_key, contains_range, prefix_range

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from anchor.fsm import KeyRange
    from anchor.node.inspection import Document, Inspection
    from anchor.node.recorders.load_meter import Client, Sample
    from anchor.node.watch.fan_out import WatchHub

TOPIC = "top"
MAX_WATCHERS = 100
_MAX_RANGES_BYTES = 32 << 10  # in a request to the members


class Selection(NamedTuple):
    """The keys that start with ``prefix`` and lie in the ranges that the caller may read."""

    prefix: bytes = b""
    ranges: tuple[KeyRange, ...] = (ALL_KEYS,)

    def contains(self, key: bytes, *, is_prefix: bool) -> bool:
        """Return whether a key, or all keys with a prefix, are selected. It may be shortened."""
        if not key.startswith(self.prefix[:SHOWN_KEY_BYTES]):
            return False
        if is_prefix or len(key) > SHOWN_KEY_BYTES:
            return contains_range(self.ranges, prefix_range(key[:SHOWN_KEY_BYTES]))
        return contains_key(self.ranges, key)

    def parameters(self, seconds: float) -> Document:
        """Return the request to the members, which select their busiest rows among these keys."""
        ranges = [[_text(start), None if end is None else _text(end)] for start, end in self.ranges]
        if len(str(ranges)) > _MAX_RANGES_BYTES:
            ranges = [["", None]]  # The asking node filters the reports in any case.
        return {"seconds": seconds, "prefix": _text(self.prefix), "ranges": ranges}


class LaggingWatcher(NamedTuple):
    """A watcher that is behind. ``key`` may be shortened."""

    behind_seconds: float
    behind_revisions: int
    key: bytes
    is_prefix: bool
    client: Client
    member_id: str


class Load:
    """The sum of the selected rows of several slots or members."""

    def __init__(self, selection: Selection) -> None:
        self._selection = selection
        self._yielder = Yielder()
        self.seconds = 0.0
        self.is_exact = True
        self.total = no_counts()
        self.tables: list[Table] = [{}, {}, {}]
        self.watchers: list[LaggingWatcher] = []

    def add(self, total: Counts, tables: Iterable[Iterable[tuple[Any, Counts]]]) -> None:
        """Add the total, and the rows of the keys, the prefixes and the clients. This may yield."""
        contains = self._selection.contains
        filters: dict[int, Callable[[Any], bool]] = {
            KEYS: lambda name: contains(name[0], is_prefix=name[1]),
            PREFIXES: lambda name: contains(name, is_prefix=True),
            CLIENTS: lambda _name: True,
        }
        self.total = list(map(add, self.total, total))
        for number, rows in enumerate(tables):
            table, is_selected = self.tables[number], filters[number]
            for name, counts in rows:
                if name in table:
                    table[name] = list(map(add, table[name], counts))
                elif is_selected(name):
                    table[name] = list(counts)
                self._yielder.maybe_yield()

    def add_report(self, member_id: str, report: Document) -> None:
        """Add the report of a member."""
        self.seconds = max(self.seconds, report["seconds"])
        self.is_exact &= report["exact"]
        keys = [((b64decode(row[0]), row[1]), row[2]) for row in report["keys"]]
        prefixes = [(b64decode(row[0]), row[1]) for row in report["prefixes"]]
        clients = [(tuple(row[0]), row[1]) for row in report["clients"]]
        self.add(report["total"], (keys, prefixes, clients))
        for seconds, revisions, text, is_prefix, client, *_ in report["watchers"]:
            key = b64decode(text)
            if self._selection.contains(key, is_prefix=is_prefix):
                watcher = seconds, revisions, key, is_prefix, tuple(client), member_id
                self.watchers.append(LaggingWatcher(*watcher))


def create_meter(inspection: Inspection, watches: WatchHub) -> LoadMeter:
    """Return the meter of a node, and serve the report of its samples."""
    window = LoadWindow()
    inspection.register(TOPIC, partial(member_report, window, watches))
    return LoadMeter(window.add)


def member_report(window: LoadWindow, watches: WatchHub, parameters: Document) -> Document:
    """Return this member's report for the result of ``Selection.parameters``."""
    ranges = [
        (b64decode(start), None if end is None else b64decode(end))
        for start, end in parameters["ranges"]
    ]
    selection = Selection(b64decode(parameters["prefix"]), tuple(ranges))
    slots, seconds = window.recent(parameters["seconds"])
    load = Load(selection)
    for slot in slots:
        load.add(slot.total, [list(table.items()) for table in slot.tables])
    keys, prefixes, clients = tables = [*map(busiest, load.tables)]
    is_complete = [*map(len, tables)] == [*map(len, load.tables)]
    return {
        "seconds": seconds,
        "exact": is_complete and all(slot.is_exact for slot in slots),
        "total": load.total,
        "keys": [[_text(key), is_prefix, counts] for (key, is_prefix), counts in keys.items()],
        "prefixes": [[_text(prefix), counts] for prefix, counts in prefixes.items()],
        "clients": [[client, counts] for client, counts in clients.items()],
        "watchers": list(_slowest_watchers(watches, selection)),
    }


def _slowest_watchers(watches: WatchHub, selection: Selection) -> Iterator[list[object]]:
    count, yielder = 0, Yielder()
    for stream, client, seconds in watches.lagging.slowest():
        yielder.maybe_yield()
        position = stream.position()
        if position is None:
            continue
        key = shortened(position.stored_key[len(KEY_PREFIX) :])
        if selection.contains(key, is_prefix=position.is_prefix):
            revisions = max(1, watches.revision - position.revision)  # A partial one counts.
            yield [seconds, revisions, _text(key), position.is_prefix, client]
            count += 1
            if count == MAX_WATCHERS:
                return


def _text(key: bytes) -> str:
    return b64encode(key).decode()


# --------------------------------------------------------------------- window
# The counts of the last minute by key, prefix and client, in fixed memory.
#
# Time is divided into slots. The current slot's tables hold up to ``MAX_OPEN_ROWS`` rows. A table
# that is full, or whose slot has ended, keeps only its ``KEPT_ROWS`` busiest rows by requests and
# as many by bytes. Counts can therefore be too low, but only by what a row had while it was not
# among the busiest. A long key is stored as its start and a hash.

WINDOW_SECONDS = 60
SLOT_SECONDS = 5
MAX_OPEN_ROWS = 2048
KEPT_ROWS = 128
SHOWN_KEY_BYTES = 256
MAX_PREFIX_DEPTH = 4
SEPARATOR = b"/"
_HASH_BYTES = 8

Counts: TypeAlias = list[float]
"""Reads, writes, bytes read, bytes written, and the variances of the requests and of the bytes."""

Table: TypeAlias = dict[Any, Counts]
"""Counts by ``(key, is_prefix)``, by prefix or by client."""


def no_counts() -> Counts:
    """Return the counts of a new row."""
    return [0.0] * 6


def requests_of(counts: Counts) -> float:
    """Return the reads plus the writes."""
    return counts[0] + counts[1]


def bytes_of(counts: Counts) -> float:
    """Return the bytes read plus the bytes written."""
    return counts[2] + counts[3]


def busiest(table: Table) -> Table:
    """Return the ``KEPT_ROWS`` busiest rows by requests, and as many by bytes."""
    if len(table) <= 2 * KEPT_ROWS:
        return table
    rows = list(table.items())
    kept: Table = {}
    for first in (0, 2):
        rows.sort(key=lambda row: -row[1][first] - row[1][first + 1])
        kept.update(rows[:KEPT_ROWS])
    return kept


def shortened(key: bytes) -> bytes:
    """Return a key, or the start of a long one followed by a hash that tells it from others."""
    if len(key) <= SHOWN_KEY_BYTES:
        return key
    return key[:SHOWN_KEY_BYTES] + blake2b(key, digest_size=_HASH_BYTES).digest()


def prefixes_of(key: bytes) -> Iterator[bytes]:
    """Yield the prefixes that end with the separator, shortest first. A leading one is skipped."""
    end = 1
    for _ in range(MAX_PREFIX_DEPTH):
        end = key.find(SEPARATOR, end, SHOWN_KEY_BYTES) + 1
        if not end:
            return
        yield key[:end]


class Slot:
    """The counts of ``SLOT_SECONDS``. ``number`` is its start divided by that length."""

    __slots__ = ("is_exact", "number", "tables", "total")

    def __init__(self, number: int) -> None:
        self.number = number
        self.is_exact = True
        self.total = no_counts()
        self.tables: list[Table] = [{}, {}, {}]  # keys, prefixes and clients

    def row(self, table: int, name: object) -> Counts:
        """Return a row, which is added if necessary."""
        counts = self.tables[table].get(name)
        if counts is None:
            if len(self.tables[table]) >= MAX_OPEN_ROWS:
                self.shrink(table)
            counts = self.tables[table][name] = no_counts()
        return counts

    def shrink(self, table: int) -> None:
        """Keep only the busiest rows of a table."""
        kept = busiest(self.tables[table])
        self.is_exact &= len(kept) == len(self.tables[table])
        self.tables[table] = kept


KEYS, PREFIXES, CLIENTS = range(3)


def _aligned_clock() -> Callable[[], float]:
    """Return a monotonic clock that starts at the wall clock, so that members' slots coincide."""
    offset = time.time() - time.monotonic()
    return lambda: time.monotonic() + offset


class LoadWindow:
    """Sums the samples of a node."""

    def __init__(self, clock: Callable[[], float] | None = None) -> None:
        self._clock = clock or _aligned_clock()
        self._started_at = self._clock()
        first = Slot(int(self._started_at // SLOT_SECONDS))
        self._slots = deque([first], maxlen=WINDOW_SECONDS // SLOT_SECONDS + 1)

    def add(self, sample: Sample) -> None:
        """Count a sample for its client, its key and the key's prefixes."""
        client, key, is_prefix, is_write, size_bytes, weight, is_exact = sample
        slot = self._current_slot()
        slot.is_exact &= is_exact
        rows = [slot.total, slot.row(CLIENTS, client)]
        if key is not None:
            rows.append(slot.row(KEYS, (shortened(key), is_prefix)))
            rows += [slot.row(PREFIXES, prefix) for prefix in prefixes_of(key)]
        variance = weight * (weight - 1)  # of the Horvitz-Thompson estimator
        weighted_bytes, bytes_variance = weight * size_bytes, variance * size_bytes * size_bytes
        for counts in rows:
            counts[is_write] += weight
            counts[2 + is_write] += weighted_bytes
            counts[4] += variance
            counts[5] += bytes_variance

    def _current_slot(self) -> Slot:
        slot, number = self._slots[-1], int(self._clock() // SLOT_SECONDS)
        if number != slot.number:
            for table in (KEYS, PREFIXES, CLIENTS):
                slot.shrink(table)
            slot = Slot(number)
            self._slots.append(slot)
        return slot

    def recent(self, seconds: float) -> tuple[list[Slot], float]:
        """Return the slots that overlap the last seconds, and the time that they cover."""
        now = self._clock()
        first = int((now - seconds) // SLOT_SECONDS)
        slots = [slot for slot in self._slots if slot.number >= first]
        return slots, now - max(first * SLOT_SECONDS, self._started_at)
