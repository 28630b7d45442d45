"""A member's report of its load, and the sum of the reports of all members.

In a report, keys are in base64, and a row is a list of its name's fields and its ``Counts``.
"""

from __future__ import annotations

from base64 import b64decode, b64encode
from functools import partial
from operator import add
from typing import TYPE_CHECKING, Any, NamedTuple

from anchor.event_loop.yielding import Yielder
from anchor.fsm import KEY_PREFIX
from anchor.node.recorders.load_meter import LoadMeter
from anchor.node.recorders.load_window import (
    CLIENTS,
    KEYS,
    PREFIXES,
    SHOWN_KEY_BYTES,
    Counts,
    LoadWindow,
    Table,
    busiest,
    no_counts,
    shortened,
)
from anchor.security.permissions import ALL_KEYS, contains_key, contains_range, prefix_range

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from anchor.fsm import KeyRange
    from anchor.node.inspection import Document, Inspection
    from anchor.node.recorders.load_meter import Client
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
