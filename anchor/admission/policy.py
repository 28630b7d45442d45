"""Decides which requests of one priority run, wait or are refused. Time is an argument.

Theory of operation
===================

**How many run.** While the node is short of CPU time, the limit follows the number of requests that
it completes in ``TARGET_SECONDS``, so each runs for about that long (Little's law). Otherwise the
running requests wait for something else, such as a distant member, a disk or an election, and the
limit grows until no request waits here. The exception is a node that works for clients that have
gone: more requests would only lengthen some other queue.

**How long the others wait.** A long queue is no fault in itself. A burst drains, and clients that
wait for each response slow down. So a request waits for as long as its deadline allows. The node is
*overloaded* only once waiting has stopped helping: requests keep expiring or losing their clients,
or the queue is seconds old and still grows.

**Which are refused.** An overloaded node refuses early, while the client still listens. As in
FQ-CoDel (RFC 8290), a flow whose queue empties now and then sends less than its fair share, and is
left alone; a few slots are reserved for such flows. A flow whose queue never empties is *heavy*,
and may queue only enough to refill its share of the slots. The overload ends after ``CALM_SECONDS``
without a refusal. Clients that resend refused requests could keep it up although waiting would
serve them all, so it also has to be proven again every ``RECHECK_SECONDS``.
"""

from __future__ import annotations

import math
from collections import deque
from itertools import islice, takewhile
from typing import TYPE_CHECKING

from anchor.admission.fair_queue import FairQueue

if TYPE_CHECKING:
    from collections.abc import Hashable

    from anchor.admission.fair_queue import Flow, Ticket
    from anchor.event_loop.request_trace import Requester

TICK_SECONDS = 0.05

MIN_RUNNING, INITIAL_RUNNING, MAX_RUNNING = 12, 128, 4096
RESERVED_RUNNING = 8  # for light clients; less than the lowest limit, so that the queue moves
TARGET_SECONDS = 0.2
FULL_BATCH = 96  # fewer requests may run for longer, because each round has a fixed cost
_IDLE_TARGET_SECONDS = 0.3  # for an overloaded node that has CPU time to spare
OVERDUE_SECONDS = 0.5  # a request that has run for this long no longer counts against the limit
_SATURATED_FACTOR = 4  # on that time, because the request may then be waiting for the CPU
_SMOOTHING = 0.25  # per tick; requests complete in rounds, which can be several ticks apart
_OVERDUE_SAMPLE, _MIN_WASTED = 64, 8

MAX_WAITING = 50_000
MAX_WAIT_SECONDS = 30.0
RESPONSE_SECONDS = 0.4  # the part of a client's timeout that is left for running its request
STANDING_SECONDS = 0.5  # a flow that is not empty for this long is heavy
HEAVY_WAIT_SECONDS = 0.2
OLD_QUEUE_SECONDS = 3.0
CALM_SECONDS = 1.0
RECHECK_SECONDS = 30.0
_LOSS_SHARE = 0.05  # of the completed requests
_LOSSY_TICKS = 3  # of the recent ones; a single client that exits causes fewer
_RECENT_TICKS = 20
_MIN_QUEUE_GROWTH = 1.1  # during the recent ticks


def latest_start(arrived_at: float, timeout_seconds: float | None) -> float:
    """Return until when a request may wait, given its client's timeout, if that is known."""
    if timeout_seconds is None:
        return math.inf
    return arrived_at + max(timeout_seconds / 2, timeout_seconds - RESPONSE_SECONDS)


class AdmissionPolicy:
    """Call ``tick`` every ``TICK_SECONDS`` whenever the policy is not ``is_at_rest``.

    The caller runs the tickets of ``start_next``, and takes and refuses those in ``refused``.
    """

    def __init__(self) -> None:
        self.limit: float = INITIAL_RUNNING
        self.is_overloaded = False
        self.queue = FairQueue()
        self.refused: deque[Ticket] = deque()
        self._running: dict[Requester, float] = {}  # with the start of each, oldest first
        self._overtakers: list[Requester] = []
        self._overdue: set[Requester] = set()
        self._heavy: dict[Hashable, float] = {}  # flows, with the time of their last refusal
        self._ticked_at: float | None = None
        self._refused_at = self._calm_at = -math.inf
        self._rate = 0.0  # completed requests per second
        self._completed = self._lost = 0  # since the last tick
        self._has_unread = False  # likewise
        self._recent_losses: deque[bool] = deque(maxlen=_RECENT_TICKS)
        self._recent_sizes: deque[int] = deque(maxlen=_RECENT_TICKS)

    @property
    def is_at_rest(self) -> bool:
        """Whether the policy needs no ticks."""
        return self._ticked_at is None

    @property
    def can_start(self) -> bool:
        """Whether a request waits, and a slot is free."""
        return self.queue.size > 0 and len(self._running) < self.limit

    def try_start(self, requester: Requester, now: float) -> bool:
        """Count a new request as running, unless it has to wait."""
        if self.queue.size or len(self._running) >= self.limit:
            return False
        self._running[requester] = now
        return True

    def try_refuse(self, client: str, flow: Hashable, now: float) -> bool:
        """Refuse a request on arrival, if its flow is heavy and has its share of the queue."""
        if not (self.is_overloaded and flow in self._heavy):
            return False
        waiting = len(self.queue.flows_of(client).get(flow, ()))
        if waiting * len(self._heavy) < self.limit:
            return False
        self._heavy[flow] = now
        self._lost += 1
        return True

    def try_overtake(self, ticket: Ticket) -> bool:
        """Count a request as running ahead of the queue, if its client or its flow is light."""
        if ticket.flow in self._heavy or ticket.arrived_at > ticket.start_by:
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
        self._running[ticket.requester] = ticket.arrived_at
        return True

    def release(self, requester: Requester) -> None:
        """Stop counting a request. This does nothing if the request is not counted."""
        if self._running.pop(requester, None) is not None:
            self._completed += 1
        else:
            self._overdue.discard(requester)

    def note_unread(self, now: float) -> None:
        """Record that requests wait unread, on connections that the node has not set up yet.

        The limit then falls as it does with a queue. Otherwise slow requests would keep the backlog
        there, where nothing can be refused.
        """
        self._wake(now)
        self._has_unread = True

    def _wake(self, now: float) -> None:
        if self._ticked_at is None:
            self._ticked_at, self._calm_at, self._completed = now, now, 0
            self._rate = INITIAL_RUNNING / TARGET_SECONDS

    def enqueue(self, ticket: Ticket) -> None:
        """Let a request wait. In a full queue, it displaces the oldest one of its own flow."""
        self._wake(ticket.arrived_at)
        flow = self.queue.add(ticket)
        if self.queue.size > MAX_WAITING and len(flow) > 1:
            self.is_overloaded = True
            self._refuse(self.queue.take_from(flow))

    def start_next(self, now: float) -> Ticket | None:
        """Return the next ticket to run, or None if that is refused. This needs ``can_start``."""
        ticket = self.queue.take_next()
        if _is_futile(ticket, now):
            self._refuse(ticket)
            return None
        self._running[ticket.requester] = now
        return ticket

    def count_loss(self) -> None:
        """Record that a client gave up before the node had read its request."""
        self._lost += not self.is_at_rest

    def _refuse(self, ticket: Ticket) -> None:
        self._lost += 1
        self.refused.append(ticket)

    def tick(self, now: float, *, is_saturated: bool, has_leader: bool) -> None:
        """Refuse what has waited for too long, and adjust the limit.

        ``is_saturated`` says that the event loop has had no time to spare since the last tick.
        """
        if self._ticked_at is None or now <= self._ticked_at:
            return
        self._rate = _smoothed(self._rate, self._completed / (now - self._ticked_at))
        flows = self.queue.flows()
        self._detect_overload(now, flows)
        self._heavy = {key: at for key, at in self._heavy.items() if now - at < CALM_SECONDS}
        # Thousands of hosts can overload a node although none has more than one request waiting.
        is_crowd = self.is_overloaded and len(flows) > self.limit
        for flow in flows:
            self._shed(flow, now, STANDING_SECONDS if is_crowd else MAX_WAIT_SECONDS)
        self._mark_overdue(now - OVERDUE_SECONDS * (_SATURATED_FACTOR if is_saturated else 1))
        is_congested = is_saturated or (has_leader and self._is_wasting_work())
        limit = self._next_limit(is_congested=is_congested, has_queue=bool(flows))
        self.limit = min(max(limit, MIN_RUNNING), MAX_RUNNING)
        self._ticked_at = now
        is_quiet = not (any(self._recent_sizes) or self.is_overloaded or self._has_unread)
        self._has_unread = False
        if is_quiet and len(self._running) < INITIAL_RUNNING / 2:
            self._ticked_at, self.limit = None, INITIAL_RUNNING
            self._heavy, self._overtakers = {}, []
            self._recent_losses.clear()

    def _detect_overload(self, now: float, flows: list[Flow]) -> None:
        self._recent_losses.append(self._lost > max(1, _LOSS_SHARE * self._completed))
        self._recent_sizes.append(self.queue.size)
        if self._lost:
            self._refused_at = now
        self._completed = self._lost = 0
        is_growing = self.queue.size > _MIN_QUEUE_GROWTH * self._recent_sizes[0] + self.limit
        is_old = any(now - flow[0].arrived_at > OLD_QUEUE_SECONDS for flow in flows)
        if not self.is_overloaded:
            self._calm_at = now
        if now - self._calm_at > RECHECK_SECONDS:
            self.is_overloaded = False
            self._recent_losses.clear()
        elif sum(self._recent_losses) >= _LOSSY_TICKS or (is_growing and is_old):
            self.is_overloaded = True
        elif now - self._refused_at >= CALM_SECONDS:
            self.is_overloaded = False

    def _shed(self, flow: Flow, now: float, max_wait_seconds: float) -> None:
        key = flow[0].flow
        if self.is_overloaded and (key in self._heavy or now - flow.since > STANDING_SECONDS):
            while len(flow) > 1 and now - flow[0].arrived_at > HEAVY_WAIT_SECONDS:
                self._heavy[key] = now
                self._refuse(self.queue.take_from(flow))
        while flow and (now - flow[0].arrived_at > max_wait_seconds or _is_futile(flow[0], now)):
            if len(flow) > 1:
                self._heavy[key] = now
            self._refuse(self.queue.take_from(flow))

    def _mark_overdue(self, started_before: float) -> None:
        running = self._running
        for each in list(takewhile(lambda each: running[each] < started_before, running)):
            del running[each]
            self._overdue.add(each)

    def _is_wasting_work(self) -> bool:
        sample = islice(self._overdue, _OVERDUE_SAMPLE)
        return sum(each.has_cancelled(others_wait=True) for each in sample) >= _MIN_WASTED

    def _next_limit(self, *, is_congested: bool, has_queue: bool) -> float:
        if is_congested:
            # Without a backlog, a low rate only shows that few requests arrive.
            has_backlog = has_queue or self._has_unread
            floor = MIN_RUNNING if has_backlog else min(self.limit, INITIAL_RUNNING)
            batch = min(FULL_BATCH, self._rate * RESPONSE_SECONDS)
            return _smoothed(self.limit, max(floor, batch, self._rate * TARGET_SECONDS))
        if not has_queue:
            return _smoothed(self.limit, max(INITIAL_RUNNING, 2 * len(self._running)))
        if self.is_overloaded:  # Requests never run out, so the limit must not overshoot.
            return max(self.limit + 1, _smoothed(self.limit, self._rate * _IDLE_TARGET_SECONDS))
        return 2 * self.limit


def _smoothed(old: float, new: float) -> float:
    return old + _SMOOTHING * (new - old)


def _is_futile(ticket: Ticket, now: float) -> bool:
    """Return whether the client has gone, or would be gone before the response."""
    # A client that closes only its sending half looks as if it had gone, but does so at once.
    has_waited = now - ticket.arrived_at > TARGET_SECONDS
    return now > ticket.start_by or ticket.requester.has_cancelled(others_wait=has_waited)
