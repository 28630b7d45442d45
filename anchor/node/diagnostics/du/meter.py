"""Scans the keys of a prefix from one view of the state, and measures the node's files.

No counters are kept, so writes pay nothing. The scan bypasses the block cache, yields to other
requests, and has slots of its own, because it would keep a listing waiting for seconds.
"""

from __future__ import annotations

import time
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING, NamedTuple

import gevent
from gevent.lock import BoundedSemaphore

from anchor.fsm import KEY_PREFIX
from anchor.fsm.mvcc.key_counts import END_OF_KEYS
from anchor.node.diagnostics.du.tally import Child, Tally
from anchor.node.reads.context import MAX_WAIT_SECONDS, check_cancelled
from anchor.replica.errors import RequestTimeout
from anchor.storage.file_usage import measure_files
from anchor.storage.state.view import StateView
from anchor.system.request_context import current_requester
from anchor.system.yielding import Yielder

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.fsm import KeyRange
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
    storage: dict[str, object] | None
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
        yielder, tally = Yielder(is_read=True), Tally(query.prefix, query.separator, query.limit)

        def pause(_skipped: bytes = b"") -> None:
            if yielder.maybe_yield():
                check()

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

    def _storage(self) -> dict[str, object]:
        machine = self._deps.machine
        history = {
            "history_bytes": machine.history_bytes(),
            "history_revisions": machine.revision - machine.compacted,
        }
        files = gevent.get_hub().threadpool.apply(measure_files, (self._deps.directory.path,))
        return {
            "node_id": self._deps.raft.id,
            "disk_bytes": sum(files),
            **files._asdict(),
            **history,
            "free_bytes": self._space.free_bytes,
            "quota_bytes": self._space.quota_bytes,
            "quota_used_bytes": self._space.used_bytes,
        }
