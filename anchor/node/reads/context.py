"""What one request holds while it reads, and the node-wide budgets that limit all requests."""

from __future__ import annotations

import time
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from anchor.event_loop.budget import ReclaimingBudget
from anchor.event_loop.request_trace import Requester, current_requester
from anchor.event_loop.yielding import Yielder, waiting_tasks
from anchor.node.requests.cancellation import CLIENT_GONE, has_client_gone
from anchor.replica.errors import RequestTimeout
from anchor.system.cgroup_limits import memory_bytes

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence
    from types import TracebackType

    from anchor.node.reads.snapshot import ReadSnapshot

INLINE_BYTES = 64 << 10
"""A response with at most this many bytes of records is built at once, outside of any budget."""

MAX_CACHED_BYTES = 4 << 20
"""A request keeps this many bytes of encoded records, so that it need not read them twice."""

MAX_WAIT_SECONDS = 120.0

# When others wait, a response is suspended if its client has taken nothing for the first of these
# times, or has made it wait for the second in total. A response that could not be resumed, because
# its revision is compacted, gets more time.
STALL_SECONDS, SLOW_SECONDS = 0.25, 2.0
FINAL_STALL_SECONDS, FINAL_SLOW_SECONDS = 5.0, 60.0
_SHORT_QUEUE, _MIN_STALL_SHARE = 8, 0.02

# One process serves one node, and these limit the memory of the process.
SCAN_SLOTS = ReclaimingBudget(8)
PAGE_SLOTS = ReclaimingBudget(8)
"""For the pages of listings. Locks depend on those, so they must not wait behind long ranges."""
CACHE_BYTES = ReclaimingBudget(32 << 20)
SPARE_BYTES = ReclaimingBudget(min(memory_bytes() // 32, 64 << 20))
"""For the range cache, and what scans keep beyond ``MAX_CACHED_BYTES``. Nothing waits for it."""


def check_cancelled(requester: Requester | None, *, others_wait: bool) -> None:
    """Raise RequestTimeout if the client of a request has given up."""
    if requester is not None and requester.has_cancelled(others_wait=others_wait):
        raise RequestTimeout(CLIENT_GONE)


@dataclass(slots=True, weakref_slot=True, eq=False, repr=False)
class ReadContext:
    """The resources of one request. Close it, or pass it to a ``ResponseStream``.

    As a context manager it is closed when the block fails. ``after_write`` marks the response to a
    write that has been applied: it takes its snapshot before it waits, and it waits ahead of reads.
    """

    after_write: bool = False
    snapshot: ReadSnapshot | None = None
    cache: dict[object, Any] = field(default_factory=dict)  # Entries may vanish during any wait.
    cached_bytes: int = 0
    inline_bytes: int = 0  # of the records that were put into the response itself
    read_bytes: int = 0  # of the records that were read without a snapshot
    yielder: Yielder = field(default_factory=Yielder)
    waits: int = 0  # how often it has waited for a budget, and lost its cache
    requester: Requester | None = field(default_factory=current_requester.get)
    _started_at: float = field(default_factory=time.monotonic)
    _budget: ReclaimingBudget | None = None
    _share: tuple[ReclaimingBudget, int] | None = None  # what it holds, or held until suspended
    _has_resumed: bool = False
    _has_spare_bytes: bool = False
    _idle_since: float | None = None
    _waited_seconds: float = 0.0

    def __enter__(self) -> ReadContext:  # noqa: PYI034 - there are no subclasses
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if kind is not None:
            self.close()

    def take_scan_slot(self) -> None:
        """Wait until this request may scan. Raises RequestTimeout."""
        if self._budget is not SCAN_SLOTS:
            self._acquire(SCAN_SLOTS, 1)

    def take_page_slot(self) -> None:
        """Wait until this request may read a page of a listing. Raises RequestTimeout."""
        self._acquire(PAGE_SLOTS, 1)

    def try_scan_slot(self) -> bool:
        """Take a scan slot if that needs no waiting. Return whether the request has one."""
        if self._budget is not SCAN_SLOTS and SCAN_SLOTS.try_acquire(self, 1):
            self._release()
            self._budget, self._share, self._waited_seconds = SCAN_SLOTS, (SCAN_SLOTS, 1), 0.0
        return self._budget is SCAN_SLOTS

    def try_cache(self, size: int, *, may_use_spare: bool = True) -> bool:
        """Account for more cached bytes. Return False if they must be read again instead."""
        if self.cached_bytes + size <= MAX_CACHED_BYTES:
            self.cached_bytes += size
        elif may_use_spare and self._budget is SCAN_SLOTS and SPARE_BYTES.try_grow(self, size):
            self._has_spare_bytes = True
        else:
            self.cached_bytes = max(self.cached_bytes, MAX_CACHED_BYTES)  # for reading them again
            return False
        return True

    def uncache(self, size: int) -> None:
        """Let other scans use the memory of cached bytes that have been sent."""
        if self._has_spare_bytes:
            SPARE_BYTES.shrink(self, size)

    def checkpoint(self) -> None:
        """Charge the cache to a budget and let other requests run. Raises RequestTimeout.

        This may wait, so the caller must hold no records outside of the cache.
        """
        if self.cached_bytes > MAX_CACHED_BYTES:
            self.take_scan_slot()
        elif self.cached_bytes > INLINE_BYTES and self._budget is not SCAN_SLOTS:
            size = 3 * self.cached_bytes  # Encoding a record takes two copies of it.
            held = self._share[1] if self._budget is not None and self._share is not None else 0
            if size > held + held // 8:  # A value that has barely grown does not queue again.
                self._acquire(CACHE_BYTES, size)
        self.maybe_yield()

    def maybe_yield(self) -> None:
        """Let other requests run. Raises RequestTimeout if the client has given up meanwhile."""
        if self.yielder.maybe_yield():
            seconds = time.monotonic() - self._started_at
            if has_client_gone(self.requester, seconds, waiting_tasks()):
                raise RequestTimeout(CLIENT_GONE)

    def restart(self) -> None:
        """Forget what was read but keep the budget, so that the request can read again."""
        self._drop_cache()
        self.inline_bytes = 0

    def check_cancelled(self) -> None:
        """Raise RequestTimeout if the client has given up."""
        waiting = SCAN_SLOTS.waiting + PAGE_SLOTS.waiting + CACHE_BYTES.waiting
        check_cancelled(self.requester, others_wait=waiting > 0)

    def _acquire(self, budget: ReclaimingBudget, size: int) -> None:
        self._release()
        if not budget.try_acquire(self, size):
            self._drop_cache()
            self.waits += 1
            connection_id = 0 if self.requester is None else self.requester.connection_id
            if not budget.acquire(
                self, size, MAX_WAIT_SECONDS, connection_id=connection_id, first=self.after_write
            ):
                raise RequestTimeout("too many large reads are in progress on this node")
        self._budget, self._share, self._waited_seconds = budget, (budget, size), 0.0

    def pause(self) -> None:
        """Note that the response waits for its client. It may be suspended until ``resume``."""
        self._idle_since = time.monotonic()

    def resume(self) -> None:
        """Continue, after waiting for the budget if it was suspended. Raises RequestTimeout."""
        if self._idle_since is not None:
            self._waited_seconds += time.monotonic() - self._idle_since
            self._idle_since = None
        if self._budget is None and self._share is not None:
            self._has_resumed = True
            self.after_write = False  # A slow client has no claim to the head of the queue.
            self._acquire(*self._share)

    def reclaim(self) -> None:
        """Suspend the response if its client is slow or has stopped reading."""
        if self._idle_since is None:
            return
        idle_seconds = time.monotonic() - self._idle_since
        stall, slow = STALL_SECONDS, SLOW_SECONDS
        if self.snapshot is not None and not self.snapshot.can_be_reopened():
            stall, slow = FINAL_STALL_SECONDS, FINAL_SLOW_SECONDS
        elif self._budget is not None and not self._has_resumed:
            # A long queue may be full of stalled clients, which must not each take the full time.
            stall *= max(_MIN_STALL_SHARE, min(1.0, _SHORT_QUEUE / max(1, self._budget.waiting)))
        if idle_seconds >= stall or self._waited_seconds + idle_seconds >= slow:
            self.close()

    def close(self) -> None:
        """Release everything that the request holds. This is idempotent."""
        self._drop_cache()
        if self.snapshot is not None:
            self.snapshot.close()
            self.snapshot = None
        self._release()

    def _drop_cache(self) -> None:
        self.cache.clear()
        self.cached_bytes = self.read_bytes = 0
        if self._has_spare_bytes:
            self._has_spare_bytes = False
            SPARE_BYTES.release_share(self)

    def _release(self) -> None:
        if self._budget is not None:
            self._budget.release_share(self)
            self._budget = None


CHUNK_BYTES = 64 << 10

type Section = bytes | Callable[[Any], Iterator[tuple[Any, bytes]]]
"""Literal bytes, or a function that yields blocks of bytes, each with the position after it.

The function starts at the position that it is given, or at the beginning for None. It must yield
the same bytes every time, in any blocks, because a suspended response continues within a block.
"""


class ResponseStream:
    """Turns the sections of a response into chunks, at the speed at which the client takes them.

    Iterating raises a NodeError. Always ``close`` it.
    """

    def __init__(self, context: ReadContext, sections: Sequence[Section]) -> None:
        self._context = context
        self._sections = sections
        self._index = 0  # of the current section
        self._position: Any = None  # of the current block in that section
        self._offset = 0  # in that block
        context.pause()

    def __iter__(self) -> Iterator[bytes]:
        return self

    def __next__(self) -> bytes:
        context, pieces, free_bytes = self._context, [], CHUNK_BYTES
        if self._index >= len(self._sections):
            raise StopIteration
        context.resume()
        context.yielder.maybe_yield()
        # A block that fills most of a chunk is sent as it is, without a copy.
        while free_bytes > CHUNK_BYTES // 4 and self._index < len(self._sections):
            piece = self._take(free_bytes)
            pieces.append(piece)
            free_bytes -= len(piece)
        if self._index >= len(self._sections):
            context.close()
        context.pause()
        if free_bytes == CHUNK_BYTES:  # An empty chunk would end a chunked HTTP body.
            raise StopIteration
        return b"".join(pieces)

    def _take(self, size: int) -> bytes:
        """Return up to ``size`` bytes of the current block, and advance."""
        section = self._sections[self._index]
        if isinstance(section, bytes):
            piece: bytes = section[self._offset : self._offset + size]
            self._offset += len(piece)
            if self._offset == len(section):
                self._index, self._offset = self._index + 1, 0
            return piece
        # The generator and its block live in the cache, so that suspending the response frees them.
        cache = self._context.cache
        blocks, current = cache.pop(self, None) or (section(self._position), None)
        current = current or next(blocks, None)
        if current is None:
            self._index, self._position = self._index + 1, None
            return b""
        after, block = current
        piece = block[self._offset : self._offset + size]
        self._offset += len(piece)
        if self._offset >= len(block):
            self._position, self._offset, current = after, self._offset - len(block), None
        cache[self] = blocks, current
        return piece

    def close(self) -> None:
        """Release everything that the response holds. This is idempotent."""
        self._index = len(self._sections)
        self._context.close()
