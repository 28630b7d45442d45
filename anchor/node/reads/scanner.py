"""The range scanner, which every API uses to read more than one key.

An etcd range or a transaction opens a ``Cursor``, which reads a short range at once and takes a
scan slot and a snapshot only for a long one. A page of a listing or of the history takes a page
slot and a snapshot for its duration (``Scanner.page``). An export has a snapshot without a slot,
because it lasts for as long as its client wants: ``downloads.py`` limits those.
"""

from __future__ import annotations

from contextlib import closing, contextmanager
from functools import partial
from typing import TYPE_CHECKING
from weakref import WeakSet

import gevent

from anchor.event_loop import aligned_timers
from anchor.fsm.queries.old_listing import follow_chains
from anchor.fsm.queries.source import LongSearchError
from anchor.fsm.reads import Scan
from anchor.node.reads.caches import KEEP_SECONDS, ReadCaches
from anchor.node.reads.context import SPARE_BYTES, ReadContext
from anchor.node.reads.range_counter import RangeCounter, Steps
from anchor.node.reads.snapshot import MAX_SEARCH_COST, ReadSnapshot, read_at_once
from anchor.storage.state.view import StateView, scan_keys

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from anchor.fsm import KeyRange, StateMachine
    from anchor.fsm.reads import Batch
    from anchor.node.work_loop import WorkLoop
    from anchor.storage import DataDirectory


_MAX_STEPS_AT_ONCE = 4  # of a query of the count index; more need a scan slot


class Scanner:
    """Opens the snapshots of one node, and owns the indexes that let a read avoid a scan."""

    def __init__(self, loop: WorkLoop, machine: StateMachine, directory: DataDirectory) -> None:
        self.loop = loop
        self.machine = machine
        self.counter = RangeCounter(machine, lambda *span: scan_keys(directory.state, *span))
        self.caches = ReadCaches(machine, SPARE_BYTES)
        self._directory = directory
        self._scanning: WeakSet[ReadContext] = WeakSet()

    def open_snapshot(
        self,
        context: ReadContext,
        oldest: int | None = None,
        *,
        reads_past: bool = True,
        fill_cache: bool = True,
    ) -> ReadSnapshot:
        """Give the context a snapshot: see ``ReadSnapshot``. Raises a NodeError."""

        def check_serving() -> None:
            self.loop.check_serving()
            context.check_cancelled()

        check_serving()
        with self.loop.read_guard:
            open_view = partial(StateView, self._directory.state, fill_cache=fill_cache)
            context.snapshot = ReadSnapshot(
                self.machine, open_view, oldest, check_serving, reads_past=reads_past
            )
        self._scanning.add(context)
        return context.snapshot

    @contextmanager
    def page(self, *, reads_past: bool = False) -> Iterator[ReadSnapshot]:
        """Wait for a page slot, and hold it and a snapshot during the block."""
        with closing(ReadContext()) as context:
            context.take_page_slot()
            snapshot = self.open_snapshot(context, reads_past=reads_past)
            with self.loop.read_guard:
                yield snapshot

    def checked[T](self, items: Iterator[T]) -> Iterator[T]:
        """Yield the items, and stop the node if they find the state unreadable."""
        with self.loop.read_guard:
            yield from items

    def maintain_counts(self) -> None:
        """Keep the count index up to date while the node serves."""
        self.counter.maintain(lambda: self.loop.is_serving)

    def trim_caches(self) -> None:
        """Discard unused cache entries periodically, forever."""
        while True:
            gevent.sleep(aligned_timers.until(KEEP_SECONDS))
            self.caches.discard_unused()
            self._directory.state.history_cache.discard_unused()
            self.machine.shrink_history_cache()

    def close(self) -> None:
        """Close all snapshots and caches. Their readers fail, because the node no longer serves."""
        for context in list(self._scanning):
            context.close()
        self.caches.close()


class Cursor:
    """A key range at a revision that is applied here.

    Each method may wait for a scan slot and give the context a snapshot, and raises a NodeError.
    """

    __slots__ = ("_context", "_key_range", "_revision", "_scanner")

    def __init__(
        self, scanner: Scanner, key_range: KeyRange, revision: int, context: ReadContext
    ) -> None:
        self._scanner = scanner
        self._key_range = key_range
        self._revision = revision
        self._context = context

    @property
    def caches(self) -> ReadCaches:
        """The node's caches. The caller is authorized only for their entries in this range."""
        return self._scanner.caches

    def read(self, limit: int = 0, *, keys_only: bool = False) -> Iterable[tuple[bytes, bytes]]:
        """Return the keys with their records: at most ``limit``, unless that is 0.

        A short range is returned as a list, and a longer one as a ``Scan``, whose iteration may
        raise too. With ``keys_only``, a record may end anywhere after its header.
        """
        scanner, key_range, revision = self._scanner, self._key_range, self._revision
        context = self._context
        head: Batch = []
        if context.snapshot is None:
            with scanner.loop.read_guard:
                found = read_at_once(
                    scanner.machine, key_range, revision, context, limit, head, keys_only=keys_only
                )
            if found is not None:
                return found
        scan = self.pin(head).between(key_range, revision, limit, head, keys_only=keys_only)
        return Scan(scanner.checked(scan.batches))

    def look_up(self, keys: list[bytes], max_bytes: int) -> dict[bytes, bytes | None] | None:
        """Return the records of a few keys of the range, with None for those that do not exist.

        It returns None above ``max_bytes``, or if only a scan can read them, and never waits for a
        slot. It reads the live state, because a lookup in a snapshot seeks in every level.
        """
        loop, machine, revision = self._scanner.loop, self._scanner.machine, self._revision
        snapshot = self._context.snapshot
        records: dict[bytes, bytes | None] = {}
        size_bytes = 0
        for key in keys:
            if snapshot is not None:
                self._pause()
            elif revision < machine.recent.since:
                return None  # Reading the history may take too long without yielding.
            if not machine.can_read(revision):
                return None
            with loop.read_guard:
                try:
                    record = records[key] = machine.record_as_of(key, revision, MAX_SEARCH_COST)
                except LongSearchError:
                    return None
            size_bytes += len(key) + len(record or b"")
            if size_bytes > max_bytes:
                return None
        return records

    def pin(self, held: Batch | None = None) -> ReadSnapshot:
        """Return the context's snapshot, which keeps the revision readable while it yields.

        ``held`` has the records that were read so far. It is cleared if the request has to wait.
        """
        scanner, context = self._scanner, self._context
        if context.snapshot is not None:
            return context.snapshot
        # Without a history, the revision could be gone after the wait.
        is_urgent = context.after_write or self._revision <= scanner.machine.compacted
        snapshot = scanner.open_snapshot(context, self._revision) if is_urgent else None
        if not context.try_scan_slot():
            if held:
                held.clear()
            context.take_scan_slot()
        return snapshot or scanner.open_snapshot(context, self._revision)

    def count(self) -> int | None:
        """Count the keys from the index, or return None if that needs a scan."""
        counter, key_range, revision = self._scanner.counter, self._key_range, self._revision
        if counter.needs_long_scan(key_range, revision):
            snapshot = self.pin()
            changed = counter.changed_keys(key_range, revision)
            with self._scanner.loop.read_guard:
                follow_chains(snapshot.view, changed, snapshot.pause)
        return self._run(counter.count(key_range, revision))

    def start_of_last(self, keys: int) -> bytes:
        """Estimate where the last ``keys`` keys begin."""
        return self._run(self._scanner.counter.start_of_last(self._key_range, self._revision, keys))

    def _run[T](self, steps: Steps[T]) -> T:
        loop, steps_at_once = self._scanner.loop, _MAX_STEPS_AT_ONCE
        while True:
            try:
                with loop.read_guard:
                    next(steps)
            except StopIteration as stop:
                result: T = stop.value
                return result
            steps_at_once -= 1
            if steps_at_once <= 0:
                self.pin()
                self._pause()

    def _pause(self) -> None:
        self._context.yielder.maybe_yield()
        self._scanner.loop.check_serving()
        self._context.check_cancelled()
