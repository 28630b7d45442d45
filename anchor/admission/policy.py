"""Decides which requests of one priority run, wait or are refused. Time is an argument.

Theory of operation
===================

The policy has two goals. An overloaded node keeps serving at its full rate, and a request is
refused only if waiting would not have served it. ``tests/admission`` simulates both.

**How many run.** ``limit.py`` lowers that number only while the node is *congested*. Either it is
short of CPU time, or most of its oldest requests have lost their clients, so that more requests
would only lengthen some other queue.

**How long the others wait.** A long queue is no fault in itself. A burst drains, and clients that
wait for each response slow down. So a request waits for as long as its own timeout allows. If its
turn comes at an age at which other clients have left (see ``timeouts.py``), running it would
probably be wasted, and refusing it might be wrong. It is *deferred* until it has outlasted them.

**Which are refused on arrival.** That costs the least, and the client still listens. It happens
only in a *heavy* flow, which keeps losing requests, and only if the flow's queue is too long for
its timeout. As in FQ-CoDel (RFC 8290), flows without a queue go first, in a few reserved slots.
"""

from __future__ import annotations

import math
from collections import deque
from heapq import heappop, heappush
from itertools import chain, islice, takewhile
from typing import TYPE_CHECKING

from anchor.admission.fair_queue import FairQueue
from anchor.admission.limit import (
    BATCH_SECONDS,
    FULL_BATCH,
    INITIAL_RUNNING,
    TARGET_SECONDS,
    TICK_SECONDS,
    Limit,
)
from anchor.admission.timeouts import (
    EVIDENCE_SECONDS,
    MAX_WAIT_SECONDS,
    TOLERANCE_SECONDS,
    Losses,
    max_wait,
)

if TYPE_CHECKING:
    from collections.abc import Hashable, Iterable

    from anchor.admission.fair_queue import Flow, Ticket
    from anchor.event_loop.request_trace import Requester

RESERVED_RUNNING = 8  # for light clients; less than the lowest limit, so that the queue moves
OVERDUE_SECONDS = 2.0  # a request that has run for this long no longer counts against the limit
MAX_WAITING = 50_000
_REST_SECONDS = 1.0  # without a backlog; then the ticks stop


class AdmissionPolicy:
    """Call ``tick`` every ``TICK_SECONDS`` whenever the policy is not ``is_at_rest``.

    The caller runs the tickets of ``start_next``, and takes and refuses those in ``refused``.
    """

    def __init__(self) -> None:
        self.limit = Limit()
        self.queue = FairQueue()
        self.refused: deque[Ticket] = deque()
        self._deferred: list[tuple[float, int, Ticket]] = []  # a heap, by the time of return
        self._running: dict[Requester, float] = {}  # with the start of each, oldest first
        self._overdue: dict[Requester, float] = {}  # likewise
        self._overtakers: list[Requester] = []
        self._losses: dict[Hashable, Losses] = {}  # by flow
        self._heavy: dict[Hashable, float] = {}  # flows, with the turns for which each may wait
        self._last_timeout, self._observed_at = math.inf, -math.inf  # of any flow
        self._ticked_at: float | None = None
        self._backlog_at = -math.inf  # when a request last had to wait
        self._completed = 0  # since the last tick
        self._sum_of_starts = 0.0  # of those requests
        self._has_unread = False  # since the last tick

    @property
    def is_at_rest(self) -> bool:
        """Whether the policy needs no ticks."""
        return self._ticked_at is None

    @property
    def is_overloaded(self) -> bool:
        """Whether a flow is heavy."""
        return bool(self._heavy)

    @property
    def can_start(self) -> bool:
        """Whether a request waits, and a slot is free."""
        return self.queue.size > 0 and len(self._running) < self.limit.slots

    def try_start(self, requester: Requester, now: float) -> bool:
        """Count a new request as running, unless it has to wait."""
        if self.queue.size or len(self._running) >= self.limit.slots:
            return False
        self._running[requester] = now
        return True

    def refuses(self, client: str, flow: Hashable) -> bool:
        """Return whether a new request is refused, because its turn would come too late."""
        max_turns = self._heavy.get(flow)
        return max_turns is not None and self.queue.turns_ahead(client, flow) > max_turns

    def try_overtake(self, ticket: Ticket, now: float) -> bool:
        """Count a request as running ahead of the queue, if its client or its flow is light."""
        if ticket.flow in self._heavy or self._has_expired(ticket, now):
            return False
        flows = self.queue.flows_of(ticket.client)
        is_light = ticket.flow not in flows if self.is_overloaded else self.queue.size and not flows
        if not is_light:
            return False
        # The reserve is counted apart, because far more than a shrinking limit may be running.
        self._overtakers = [each for each in self._overtakers if each in self._running]
        if len(self._overtakers) >= RESERVED_RUNNING:
            return False
        self._overtakers.append(ticket.requester)
        self._running[ticket.requester] = now
        return True

    def release(self, requester: Requester) -> bool:
        """Stop counting a request, and return whether it was counted."""
        if (started_at := self._running.pop(requester, None)) is None:
            return self._overdue.pop(requester, None) is not None
        self._completed += 1
        self._sum_of_starts += started_at
        return True

    def note_unread(self, now: float) -> None:
        """Record that requests wait unread, on connections that the node has not set up yet.

        The limit then falls as it does with a queue. Otherwise slow requests would keep the backlog
        there, where nothing can be refused.
        """
        self._wake(now)
        self._has_unread = True

    def _wake(self, now: float) -> None:
        if self._ticked_at is None:
            self._begin_interval(now)

    def _begin_interval(self, now: float) -> None:
        self._ticked_at, self._completed, self._sum_of_starts = now, 0, 0.0
        self._has_unread = False

    def enqueue(self, ticket: Ticket, now: float) -> None:
        """Let a request wait. In a full queue, it displaces the oldest one of its own flow."""
        self._wake(now)
        ticket.queued_at = now
        flow = self.queue.add(ticket)
        if self.queue.size + len(self._deferred) > MAX_WAITING and len(flow) > 1:
            self._lose(self.queue.take_from(flow), now)

    def start_next(self, now: float) -> Ticket | None:
        """Return the next ticket, unless that is lost or deferred. This needs ``can_start``."""
        ticket = self.queue.take_next()
        if self._refuse_if_lost(ticket, now):
            return None
        timeout = self._observed_timeout(ticket, now)
        returns_at = ticket.arrived_at + timeout + TOLERANCE_SECONDS
        is_in_doubt = (
            now < returns_at < math.inf
            and now - ticket.arrived_at > self._max_wait(ticket.flow, timeout)
            and not self._has_expired(ticket, returns_at)
        )
        if is_in_doubt:
            self._defer(ticket, returns_at, now)
            return None
        self.queue.end_turn(ticket)
        self._running[ticket.requester] = now
        return ticket

    def _defer(self, ticket: Ticket, returns_at: float, now: float) -> None:
        if ticket.flow in self._heavy:
            # A sample shows whether its clients still leave. Each one that does has to reconnect.
            losses = self._losses[ticket.flow]
            if now - losses.last_at < TICK_SECONDS:
                self.refused.append(ticket)
                return
            losses.last_at = now
        heappush(self._deferred, (returns_at, id(ticket), ticket))

    def _observed_timeout(self, ticket: Ticket, now: float) -> float:
        if losses := self._losses.get(ticket.flow):
            return losses.observed_timeout
        # Thousands of hosts can overload a node although each sends too little to be observed.
        if ticket.timeout_seconds == math.inf and now - self._observed_at < EVIDENCE_SECONDS:
            return self._last_timeout
        return math.inf

    def note_timeout(self, seconds: float, now: float) -> None:
        """Record that a client has left after this wait. That alone never causes a refusal."""
        self._last_timeout, self._observed_at = seconds, now

    def _refuse_if_lost(self, ticket: Ticket, now: float) -> bool:
        waited = now - ticket.arrived_at
        if self._has_expired(ticket, now):
            self._lose(ticket, now)
            return True
        if ticket.requester.has_cancelled(others_wait=waited > TARGET_SECONDS):
            self._lose(ticket, now, left_at=now)
            return True
        if losses := self._losses.get(ticket.flow):
            losses.note_waiting(waited, now)
        return False

    def _lose(self, ticket: Ticket, now: float, left_at: float | None = None) -> None:
        """Refuse a request that has expired, or whose client had gone by ``left_at``."""
        self.refused.append(ticket)
        losses = self._losses.setdefault(ticket.flow, Losses())
        losses.stated_timeout = ticket.timeout_seconds
        if left_at is None:
            losses.note_expired(now)
        else:
            losses.note_left(left_at - ticket.arrived_at, now)
            self.note_timeout(left_at - ticket.arrived_at, now)

    def _has_expired(self, ticket: Ticket, now: float) -> bool:
        is_late = now - ticket.arrived_at > self._max_wait(ticket.flow, ticket.timeout_seconds)
        return is_late or now - ticket.queued_at > MAX_WAIT_SECONDS

    def _max_wait(self, flow: Hashable, timeout: float) -> float:
        # A heavy flow's requests start as late as they may, so a slow disk would waste them all.
        if self.limit.latency > BATCH_SECONDS and flow in self._heavy:
            timeout = max(timeout / 2, timeout - self.limit.latency + TARGET_SECONDS)
        return max_wait(timeout)

    def tick(self, now: float, *, is_saturated: bool, has_leader: bool) -> None:
        """Refuse what has waited for too long, and adjust the limit.

        ``is_saturated`` says that the event loop has had no time to spare since the last tick.
        """
        if self._ticked_at is None or now <= self._ticked_at:
            return
        total_latency = self._completed * now - self._sum_of_starts
        self.limit.measure(now - self._ticked_at, self._completed, total_latency)
        self._check_waiting(now)
        self._classify_flows(now)
        self._mark_overdue(now - OVERDUE_SECONDS)
        if is_saturated or (has_leader and self._is_wasting_work()):
            self.limit.follow_rate(has_backlog=self.queue.size > 0 or self._has_unread)
        elif flow := _oldest(self.queue.flows()):
            key = flow[0].flow
            heavy_timeout = self._losses[key].timeout if key in self._heavy else None
            self.limit.grow(now - flow[0].arrived_at, heavy_timeout)
        else:
            self.limit.follow_demand(len(self._running))
        if self.queue.size or self._deferred:
            self._backlog_at = now
        is_quiet = now - self._backlog_at > _REST_SECONDS and not self._has_unread
        self._begin_interval(now)
        if is_quiet and len(self._running) < INITIAL_RUNNING / 2:
            self._ticked_at, self.limit = None, Limit()
            self._losses, self._heavy, self._overtakers = {}, {}, []

    def _check_waiting(self, now: float) -> None:
        while self._deferred and self._deferred[0][0] < now:
            returns_at, _, ticket = heappop(self._deferred)
            if ticket.requester.has_cancelled(others_wait=True):
                self._lose(ticket, now, left_at=returns_at - TOLERANCE_SECONDS)
            else:
                self.queue.add(ticket)
        for flow in self.queue.flows():
            while flow and self._refuse_if_lost(flow[0], now):
                self.queue.take_from(flow)

    def _classify_flows(self, now: float) -> None:
        self._losses = {key: each for key, each in self._losses.items() if each.is_recent(now)}
        rate = self.limit.slots / self.limit.latency
        self._heavy = {
            flow: rate * losses.queue_seconds(self._max_wait(flow, losses.timeout), now)
            for flow, losses in self._losses.items()
            if losses.is_heavy
        }
        # Equal turns would starve a busy flow beside many whose workers could wait for longer.
        others = (each for each in self.queue.flows() if each[0].flow not in self._heavy)
        self.queue.favored = _oldest(others)

    def _mark_overdue(self, started_before: float) -> None:
        running = self._running
        for each in list(takewhile(lambda each: running[each] < started_before, running)):
            self._overdue[each] = running.pop(each)

    def _is_wasting_work(self) -> bool:
        oldest = islice(chain(self._overdue, self._running), FULL_BATCH)
        return sum(each.has_cancelled(others_wait=True) for each in oldest) > FULL_BATCH * 3 / 4


def _oldest(flows: Iterable[Flow]) -> Flow | None:
    return min(flows, key=lambda flow: flow[0].arrived_at, default=None)
