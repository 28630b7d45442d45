"""Calls the callbacks of completed requests on the event loop, a bounded number per iteration.

An outcome is decided in the middle of other work, such as applying a batch, where client code must
not run. So it is queued here first.
"""

from __future__ import annotations

from collections import deque
from math import ceil
from time import monotonic
from typing import TYPE_CHECKING, Any

from gevent import get_hub

from anchor.event_loop.request_trace import delivery
from anchor.event_loop.yielding import MIN_SLEEP_SECONDS

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.event_loop.request_trace import WaitStages
    from anchor.node.requests.request import OnDone, Request

CHUNK_SIZE = 16  # completions; the reads among them share one storage lookup
MAX_PER_ITERATION = 64  # completions; then the event loop polls its sockets
MAX_ITERATION_SECONDS = 0.005  # likewise, because a callback may build an expensive response
MAX_BACKLOG_SECONDS = 0.025
BYTES_PER_COMPLETION = 64 << 10  # this much data read counts as one more completion

type Completion = tuple[Any, OnDone, PendingRequest | None, Any]
"""A request, its callback, its wait (None if it had none), and its outcome."""


class PendingRequest:
    """A request that waits for its outcome: a ``replica.writes.Pending``.

    Its times are on the monotonic clock. ``sent_at`` is 0 until it is sent to the leader.
    """

    __slots__ = (
        "_completions",
        "_decided_at",
        "_on_done",
        "deadline",
        "request",
        "sent_at",
        "started_at",
    )

    def __init__(self, request: Request, on_done: OnDone, completions: CompletionQueue) -> None:
        self.started_at = now = monotonic()
        self.sent_at = 0.0
        self.deadline = now + request.timeout_seconds
        self._completions = completions
        self.request: Request | None = request  # until there is an outcome
        self._on_done: OnDone | None = on_done

    @property
    def is_decided(self) -> bool:
        """Whether there is an outcome."""
        return self._on_done is None

    def resolve(self, outcome: object) -> None:
        """Queue the completion, unless there is one already, and drop the request's data."""
        if self._on_done is not None:
            self._decided_at = monotonic()
            self._completions.add((self.request, self._on_done, self, outcome))
            self.request = self._on_done = None

    def stages(self) -> WaitStages:
        """Split the time until the outcome was decided."""
        return self._completions.split(self.started_at, self.sent_at, self._decided_at)


def mark_sent(waiters: Sequence[object]) -> None:
    """Note that these requests stop queueing now, unless they were sent before."""
    now = monotonic()
    for waiter in waiters:
        if type(waiter) is PendingRequest and not waiter.sent_at:
            waiter.sent_at = now


class CompletionQueue:
    """Passes completions to ``deliver`` in chunks, in order.

    A chunk cannot be interrupted, and a renewal waits for one in each of several loop iterations.
    So chunks shrink while completions are slow or large, and then grow again gradually.

    ``deliver`` calls their callbacks with ``notify``, and returns the bytes that it has read.
    ``split`` takes the times at which a request was started, sent and decided.
    """

    def __init__(
        self,
        deliver: Callable[[list[Completion]], int],
        split: Callable[[float, float, float], WaitStages],
        max_per_iteration: int = MAX_PER_ITERATION,
    ) -> None:
        self._max_per_iteration = max_per_iteration
        self.split = split
        self._deliver = deliver
        self._queue: deque[Completion] = deque()
        self._is_scheduled = False
        self._paused_at: float | None = None
        self._chunk_size = CHUNK_SIZE
        self._loop: Any = get_hub().loop
        self._next_iteration = self._loop.timer(MIN_SLEEP_SECONDS)

    def add(self, completion: Completion) -> None:
        """Queue a completion. It is never delivered before this returns."""
        self._queue.append(completion)
        if not self._is_scheduled:
            self._is_scheduled = True
            self._loop.run_callback(self._run)

    def _run(self) -> None:
        """Deliver without a break, so that the responses to one connection share a system call."""
        queue, delivered = self._queue, 0
        now = monotonic()
        ends_at = now + MAX_ITERATION_SECONDS
        # A backlog gets as long as other work took, or requests could start faster than they end.
        if self._paused_at:
            ends_at = max(ends_at, now + min(now - self._paused_at, MAX_BACKLOG_SECONDS))
        try:
            while queue and delivered < self._max_per_iteration:
                if len(queue) <= self._chunk_size:
                    chunk = list(queue)
                    queue.clear()
                else:
                    chunk = [queue.popleft() for _ in range(self._chunk_size)]
                extra = self._deliver(chunk) // BYTES_PER_COMPLETION
                began, now = now, monotonic()
                if extra >= len(chunk):  # large values
                    self._chunk_size = 1
                elif now - began > MAX_ITERATION_SECONDS:
                    self._chunk_size = ceil(len(chunk) * MAX_ITERATION_SECONDS / (now - began))
                elif self._chunk_size < CHUNK_SIZE:
                    self._chunk_size += 1
                delivered += len(chunk) + extra
                if now > ends_at:
                    break
        finally:
            delivery.clear()
            self._paused_at = monotonic() if queue else None
            if queue:
                self._next_iteration.start(self._run)
            else:
                self._is_scheduled = False
