"""Runs the admission policy on the event loop. A node on which no request waits has no timer."""

from __future__ import annotations

from pathlib import Path
from time import monotonic, thread_time
from typing import TYPE_CHECKING, Any

from gevent import get_hub

from anchor.admission.limit import TICK_SECONDS
from anchor.admission.policy import AdmissionPolicy
from anchor.admission.priorities import Priority
from anchor.admission.refusals import Refusals
from anchor.event_loop.permanent import notify
from anchor.event_loop.yielding import MIN_SLEEP_SECONDS

if TYPE_CHECKING:
    from collections.abc import Callable, Hashable

    from anchor.admission.fair_queue import Ticket
    from anchor.event_loop.request_trace import Requester

SATURATED_SHARE = 0.7  # of the time, in which the event loop has work
_SLICE_SECONDS = 0.01  # of starting and refusing; then the event loop polls its sockets
_SCHEDULER_STATISTICS = Path("/proc/thread-self/schedstat")
_EXEMPT, _URGENT = Priority.EXEMPT, Priority.URGENT


def busy_seconds() -> float:
    """Return how long this thread has run or, where the system reports it, waited for a core."""
    try:
        waited_ns = int(_SCHEDULER_STATISTICS.read_bytes().split()[1])
    except OSError:
        waited_ns = 0
    return thread_time() + waited_ns / 1e9


class AdmissionControl:
    """Admits the client requests of one node. Urgent and ordinary ones have a policy each."""

    def __init__(
        self, refusals: Refusals | None = None, has_leader: Callable[[], bool] = lambda: True
    ) -> None:
        self._refusals = refusals or Refusals()
        self._has_leader = has_leader
        self._urgent, self._ordinary = self._policies = AdmissionPolicy(), AdmissionPolicy()
        # While no request waits, priorities do not matter, and no request is classified.
        self.try_start = self._ordinary.try_start
        self.note_timeout = self._ordinary.note_timeout
        loop: Any = get_hub().loop
        self._ticker = loop.timer(TICK_SECONDS, TICK_SECONDS)
        self._next_iteration = loop.timer(MIN_SLEEP_SECONDS)
        self.is_active = False  # whether requests or new connections have had to wait recently
        self._is_scheduled = False
        # The kernel does not report the time that a hypervisor steals, so the polls are timed too.
        self._before_poll = loop.prepare(ref=False, priority=loop.MINPRI)
        self._after_poll = loop.check(ref=False, priority=loop.MAXPRI)
        self._measured_at = self._busy_seconds = self._polled_at = self._poll_seconds = 0.0

    def try_refuse(self, client: str, flow: Hashable, priority: Priority, now: float) -> bool:
        """Return whether a request that could not start is refused without waiting."""
        policy = self._urgent if priority is _URGENT else self._ordinary
        if priority is _EXEMPT or not policy.refuses(client, flow):
            return False
        self._refusals.add(client, now)
        return True

    def enqueue(self, ticket: Ticket, priority: Priority) -> None:
        """Let a request wait. Its callback runs later, on the event loop."""
        policy = self._urgent if priority is _URGENT else self._ordinary
        now = monotonic()
        if priority is _EXEMPT or policy.try_overtake(ticket, now):
            get_hub().loop.run_callback(ticket.on_decided, True)
            return
        policy.enqueue(ticket, now)
        self._activate()
        if not self._is_scheduled and (policy.refused or policy.can_start):
            self._schedule()

    def note_unread(self) -> None:
        """Report that new connections wait, whose requests the node has not read yet."""
        self._ordinary.note_unread(monotonic())
        self._activate()

    def _activate(self) -> None:
        if not self.is_active:
            self.is_active = True
            self._measured_at, self._busy_seconds = monotonic(), busy_seconds()
            self._polled_at, self._poll_seconds = self._measured_at, 0.0
            self._before_poll.start(self._begin_poll)
            self._after_poll.start(self._end_poll)
            self._ticker.again(self._tick, update=True)

    def _begin_poll(self) -> None:
        self._polled_at = monotonic()

    def _end_poll(self) -> None:
        self._poll_seconds += monotonic() - self._polled_at

    def release(self, requester: Requester) -> None:
        """Free the slot of a request. This does nothing for one that is not running."""
        if not self._ordinary.release(requester):
            self._urgent.release(requester)
        if self.is_active and not self._is_scheduled:
            self._schedule()

    def _schedule(self) -> None:
        if any(policy.refused or policy.can_start for policy in self._policies):
            self._is_scheduled = True
            self._next_iteration.start(self._deliver)

    def _deliver(self) -> None:
        for policy in self._policies:
            ends_at = monotonic() + _SLICE_SECONDS
            while policy.can_start and (now := monotonic()) < ends_at:
                if (ticket := policy.start_next(now)) is not None:
                    notify(ticket.on_decided, outcome=True)
            ends_at = monotonic() + _SLICE_SECONDS
            while policy.refused and (now := monotonic()) < ends_at:
                ticket = policy.refused.popleft()
                if policy.is_overloaded or not ticket.requester.has_cancelled(others_wait=True):
                    self._refusals.add(ticket.client, now)
                notify(ticket.on_decided, outcome=False)
        self._is_scheduled = False
        self._schedule()

    def _tick(self) -> None:
        now, busy = monotonic(), busy_seconds()
        elapsed = now - self._measured_at
        # A poll includes the wait for a core that follows it, which only the kernel can tell apart.
        working = max(busy - self._busy_seconds, elapsed - self._poll_seconds)
        is_saturated = working > SATURATED_SHARE * elapsed
        self._measured_at, self._busy_seconds, self._poll_seconds = now, busy, 0.0
        for policy in self._policies:
            policy.tick(now, is_saturated=is_saturated, has_leader=self._has_leader())
        self.is_active = not all(policy.is_at_rest for policy in self._policies)
        if self.is_active:
            self._ticker.again(self._tick, update=True)  # a late tick must not shorten the next
        else:
            for watcher in (self._ticker, self._before_poll, self._after_poll):
                watcher.stop()
        if not self._is_scheduled:
            self._schedule()
