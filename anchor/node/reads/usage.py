"""Scans the keys of a prefix from one view of the state, and measures the node's files.

No counters are kept, so writes pay nothing. The scan bypasses the block cache, yields to other
requests, and has slots of its own, because it would keep a listing waiting for seconds.
"""

from __future__ import annotations

import heapq
import time
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING, NamedTuple

import gevent
from gevent.lock import BoundedSemaphore

from anchor.event_loop.request_trace import current_requester
from anchor.fsm import KEY_PREFIX, MalformedStateError
from anchor.fsm.encoding.records import HEADER_BYTES_BY_FORMAT
from anchor.fsm.mvcc.key_counts import END_OF_KEYS
from anchor.node.reads.context import MAX_WAIT_SECONDS, check_cancelled
from anchor.node.reads.snapshot import pause_of
from anchor.replica.errors import RequestTimeout
from anchor.storage.file_usage import measure_files
from anchor.storage.state.view import StateView

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.documents.diagnostics import Storage
    from anchor.fsm import KeyRange
    from anchor.fsm.store import Items
    from anchor.node.consistency import Consistency
    from anchor.node.dependencies import NodeDependencies
    from anchor.node.diskspace.monitor import DiskSpaceMonitor
    from anchor.node.work_loop import WorkLoop

MAX_SCANS = 2

HALF_CLOSE_SECONDS = 0.5
"""After this long, a client that has closed its sending half counts as gone."""

_POLL_SECONDS = 0.2  # while waiting for a slot


class UsageQuery(NamedTuple):
    """Asks for the ``limit`` largest children of a prefix, counting only ``key_ranges``.

    The ranges are in order and lie within the prefix.
    """

    prefix: bytes
    separator: bytes
    limit: int
    key_ranges: tuple[KeyRange, ...]
    with_storage: bool = True


class Usage(NamedTuple):
    """The usage of a prefix. It is ``restricted`` if the key ranges were narrowed."""

    revision: int
    key_count: int
    size_bytes: int
    child_count: int
    children: list[Child]
    largest_keys: list[Child]
    storage: Storage | None
    restricted: bool = False


class UsageMeter:
    """Answers the queries of ``GET /du``. ``read`` is the node's blocking read of one key."""

    def __init__(
        self,
        loop: WorkLoop,
        deps: NodeDependencies,
        space: DiskSpaceMonitor,
        read: Callable[[bytes, Consistency, float], object],
    ) -> None:
        self._loop = loop
        self._deps = deps
        self._space = space
        self._read = read
        self._slots = BoundedSemaphore(MAX_SCANS)

    def measure(self, query: UsageQuery, consistency: Consistency, timeout_seconds: float) -> Usage:
        """Return the usage at one revision. Blocks the greenlet, and raises a NodeError."""
        self._read(b"", consistency, timeout_seconds)
        requester, began = current_requester.get(), time.monotonic()

        def check() -> None:
            self._loop.check_serving()
            check_cancelled(requester, others_wait=time.monotonic() - began > HALF_CLOSE_SECONDS)

        with self._slot(check), self._loop.read_guard:
            usage = self._scan(query, check)
            return usage._replace(storage=self._storage()) if query.with_storage else usage

    @contextmanager
    def _slot(self, check: Callable[[], None]) -> Iterator[None]:
        deadline = time.monotonic() + MAX_WAIT_SECONDS
        while not self._slots.acquire(timeout=_POLL_SECONDS):
            check()
            if time.monotonic() >= deadline:
                raise RequestTimeout("too many du requests are in progress on this node")
        try:
            check()
            yield
        finally:
            self._slots.release()

    def _scan(self, query: UsageQuery, check: Callable[[], None]) -> Usage:
        pause, tally = pause_of(check), Tally(query.prefix, query.separator, query.limit)
        self._deps.machine.flush()
        revision = self._deps.machine.revision
        with closing(StateView(self._deps.directory.state, pause)) as view:
            for start, end in query.key_ranges:
                stored_end = END_OF_KEYS if end is None else KEY_PREFIX + end
                tally.add(
                    view.iterate(KEY_PREFIX + query.prefix, KEY_PREFIX + start), stored_end, pause
                )
                pause()
        totals = tally.key_count, tally.size_bytes, tally.child_count
        return Usage(revision, *totals, *tally.finish(), storage=None)

    def _storage(self) -> Storage:
        machine = self._deps.machine
        history_bytes, revisions = machine.history_bytes(), machine.revision - machine.compacted
        files = gevent.get_hub().threadpool.apply(measure_files, (self._deps.directory.path,))
        return {
            "node_id": self._deps.raft.id,
            "disk_bytes": sum(files),
            "state_bytes": files.state_bytes,
            "log_bytes": files.log_bytes,
            "snapshot_bytes": files.snapshot_bytes,
            "other_bytes": files.other_bytes,
            "history_bytes": history_bytes,
            "history_revisions": revisions,
            "free_bytes": self._space.free_bytes,
            "quota_bytes": self._space.quota_bytes,
            "quota_used_bytes": self._space.used_bytes,
        }


_NO_PREFIX = b"\0"  # no stored key starts with it
_STEP_BYTES = 64 << 10  # read between two pauses; this takes about 0.1 ms
_KEY_COST_BYTES = 512  # the time that a key takes, expressed in bytes


class Child(NamedTuple):
    """A sub-prefix, or one key. ``size_bytes`` is the length of its keys and values."""

    name: bytes
    is_prefix: bool
    keys: int
    size_bytes: int


class _Largest:
    """The largest children offered so far. Among those of equal size, the earlier ones stay."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._heap: list[tuple[int, int, bytes, bool, int]] = []
        self._offers = 0
        self.threshold_bytes = 0  # only a larger child may be offered

    def offer(self, stored_name: bytes, keys: int, size_bytes: int, *, is_prefix: bool) -> None:
        self._offers += 1
        item = size_bytes, -self._offers, stored_name, is_prefix, keys
        if len(self._heap) < self._limit:
            heapq.heappush(self._heap, item)
        else:
            heapq.heapreplace(self._heap, item)
        if len(self._heap) == self._limit:
            self.threshold_bytes = self._heap[0][0]

    def in_order(self) -> list[Child]:
        return [
            Child(name[len(KEY_PREFIX) :], is_prefix, keys, size_bytes)
            for size_bytes, _, name, is_prefix, keys in sorted(self._heap, reverse=True)
        ]


class Tally:
    """Adds up keys by sub-prefix, in one pass and in memory that depends only on the limit.

    The keys arrive in order, so those of one sub-prefix are adjacent. A sub-prefix is complete when
    the first key outside it arrives, and is then either among the largest so far or forgotten.

    A sub-prefix ends with the first separator that does not directly follow the prefix. The
    children of ``""`` therefore include ``/registry/`` rather than ``/``, and ``app`` has the same
    children as ``app/``, besides those such as ``apple/``.

    Call ``add`` for each range in key order, then ``finish`` once.
    """

    def __init__(self, prefix: bytes, separator: bytes, limit: int) -> None:
        self._separator = separator
        self._search_from = len(KEY_PREFIX) + len(prefix) + 1
        self._children, self._keys = _Largest(limit), _Largest(limit)
        # The sub-prefix of the last key as a stored key, and the totals before its first key.
        self._open = _NO_PREFIX, 0, 0
        self.child_count = self.key_count = self.size_bytes = 0

    def add(self, items: Items, end: bytes, pause: Callable[[], None]) -> None:
        """Count the items before the stored key ``end``. Raises MalformedStateError."""
        # This loop runs for every key, so it keeps its state in local variables.
        keys, total_bytes, child_count = self.key_count, self.size_bytes, self.child_count
        current, keys_before, bytes_before = self._open
        largest, children = self._keys, self._children
        separator, search_from = self._separator, self._search_from
        overheads = {n: size + len(KEY_PREFIX) for n, size in HEADER_BYTES_BY_FORMAT.items()}
        step_bytes = 0
        for key, record in items:
            if key >= end:
                break
            try:
                size_bytes = len(key) + len(record) - overheads[record[0]]
            except LookupError:
                raise MalformedStateError("a value record has an unknown format") from None
            if size_bytes > largest.threshold_bytes:
                largest.offer(key, 1, size_bytes, is_prefix=False)
            if not key.startswith(current):
                child_count += 1
                added_bytes = total_bytes - bytes_before
                if added_bytes > children.threshold_bytes and current is not _NO_PREFIX:
                    children.offer(current, keys - keys_before, added_bytes, is_prefix=True)
                current, keys_before, bytes_before = _NO_PREFIX, keys, total_bytes
                if (position := key.find(separator, search_from)) >= 0:
                    current = key[: position + len(separator)]
                elif size_bytes > children.threshold_bytes:
                    children.offer(key, 1, size_bytes, is_prefix=False)
            keys += 1
            total_bytes += size_bytes
            step_bytes += size_bytes + _KEY_COST_BYTES
            if step_bytes >= _STEP_BYTES:
                step_bytes = 0
                pause()
        self.key_count, self.size_bytes, self.child_count = keys, total_bytes, child_count
        self._open = current, keys_before, bytes_before

    def finish(self) -> tuple[list[Child], list[Child]]:
        """Return the largest children and the largest keys, each largest first."""
        current, keys_before, bytes_before = self._open
        added_bytes = self.size_bytes - bytes_before
        if added_bytes > self._children.threshold_bytes and current is not _NO_PREFIX:
            self._children.offer(current, self.key_count - keys_before, added_bytes, is_prefix=True)
        return self._children.in_order(), self._keys.in_order()
