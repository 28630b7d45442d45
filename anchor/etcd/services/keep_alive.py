"""One LeaseKeepAlive stream: its renewals run concurrently, and are answered in request order.

A client renews all its leases on one stream. With thousands of them, sequential renewals would let
the last ones expire.

etcd's client repeats a renewal every 500 ms until it gets a response, which multiplies the load of
a slow cluster. Repeats that are read together share a renewal. A TTL must not start before its
request was sent, so later ones cannot get the response of the running renewal. If that was slow,
they get the TTL that it has left. Otherwise, or if little is left, they share one further renewal.

For example, a lease has a TTL of 10 s, and its renewal runs from 0 s to 1.2 s. The repeats of 0.5 s
and 1 s get a TTL of 8 s as soon as it ends. Had it run until 4 s, less than ``MIN_SHARE_LEFT`` of
the TTL would be left, so the repeats would start one more renewal, and all get its response.

Callbacks on the event loop read the requests, and send the responses if that needs no waiting. The
call's own greenlet sends the other responses, and raises the errors.
"""

from __future__ import annotations

import math
from collections import deque
from contextvars import copy_context
from dataclasses import dataclass
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING

from gevent.event import Event

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError
from anchor.event_loop.request_trace import (
    Trace,
    current_requester,
    current_trace,
    stream_reporter,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

MAX_CONCURRENT_RENEWALS = 100
SLOW_RENEWAL_SECONDS = 0.4  # more than a renewal waits for a shared round
MIN_SHARE_LEFT = 0.7  # of the TTL

type Outcome = pb.LeaseKeepAliveResponse | Exception


@dataclass(slots=True)
class _Slot:
    """A position in the order of responses."""

    outcome: Outcome | None = None


class KeepAliveStream:
    """``renew`` starts the renewal of a lease, and later passes its outcome to the callback."""

    def __init__(
        self,
        renew: Callable[[int, Callable[[Outcome], None]], None],
        send: Callable[[pb.LeaseKeepAliveResponse], None],
        exists: Callable[[int], bool],
    ) -> None:
        self._exists = exists
        self._renew = renew
        self._send = send
        self._try_send = getattr(send, "try_send", None)  # see ``watcher.Send``
        self._report = stream_reporter.get()  # None over JSON, where the whole request is timed
        self._slots: deque[_Slot] = deque()
        self._repeats: dict[int, list[_Slot]] = {}  # by the lease whose renewal is in progress
        self._context = copy_context()
        self._requests: Iterator[pb.LeaseKeepAliveRequest | None] = iter(())
        self._has_read_all = False
        self._is_paused = True  # the call's greenlet reads next, as soon as there is space
        self._has_work = Event()

    def serve(self, requests: Iterator[pb.LeaseKeepAliveRequest]) -> None:
        """Respond to all requests, or raise the first error.

        ``requests`` must either never block, or have the method ``poll`` of a ``RequestQueue``.
        """
        slots = self._slots
        self._requests = requests.poll(self._read) if hasattr(requests, "poll") else requests
        try:
            while slots or not self._has_read_all:
                outcome = slots[0].outcome if slots else None
                if isinstance(outcome, Exception):
                    raise outcome
                if outcome is not None:
                    self._send(outcome)
                    slots.popleft()
                elif self._is_paused and len(slots) < MAX_CONCURRENT_RENEWALS:
                    self._read()
                else:
                    self._has_work.clear()
                    self._has_work.wait()
        finally:  # Renewals in progress finish on their own.
            self._repeats.clear()
            self._requests = iter(())

    def _read(self) -> None:
        """Start a renewal for each lease among the requests that have arrived."""
        new: dict[int, list[_Slot]] = {}
        self._is_paused = False
        try:
            while not self._is_paused and (request := next(self._requests)) is not None:
                self._slots.append(slot := _Slot())
                by_lease = self._repeats if request.ID in self._repeats else new
                by_lease.setdefault(request.ID, []).append(slot)
                self._is_paused = len(self._slots) >= MAX_CONCURRENT_RENEWALS
        except StopIteration:
            self._has_read_all = True
        except Exception as error:  # noqa: BLE001 - any error ends the call
            self._slots.append(_Slot(error))
            self._has_read_all = True
        for lease, slots in new.items():
            self._context.copy().run(self._start, lease, slots)
        if self._has_read_all:
            self._has_work.set()

    def _start(self, lease: int, slots: list[_Slot]) -> None:
        now = monotonic()
        if self._report is not None:
            current_trace.set(Trace(now))
        self._repeats[lease] = []
        complete = partial(self._complete, lease, slots, now, current_trace.get())
        try:
            self._renew(lease, complete)
        except Exception as error:  # noqa: BLE001 - it is the renewal's outcome
            complete(error)

    def _complete(
        self,
        lease: int,
        slots: list[_Slot],
        started_at: float,
        trace: Trace | None,
        outcome: Outcome,
    ) -> None:
        now = monotonic()
        if trace is not None:
            trace.waited = now - trace.started_at
            trace.add_delivery(now, is_last=self._report is not None)
            if self._report is not None:
                self._report(trace, outcome.code if isinstance(outcome, EtcdError) else Code.OK)
        repeats = self._repeats.pop(lease, None)
        for slot in slots:
            self._respond(slot, outcome)
        if not repeats or isinstance(outcome, Exception):
            return
        seconds = now - started_at
        ttl_left = outcome.TTL - math.ceil(seconds)
        has_most_left = ttl_left >= MIN_SHARE_LEFT * outcome.TTL and self._exists(lease)
        if seconds < SLOW_RENEWAL_SECONDS or not has_most_left:
            context = self._context.copy()
            context.run(current_requester.set, None)  # A repeat does not show the client's pace.
            context.run(self._start, lease, repeats)
            return
        remainder = pb.LeaseKeepAliveResponse(header=outcome.header, ID=lease, TTL=ttl_left)
        for slot in repeats:
            self._respond(slot, remainder)

    def _respond(self, slot: _Slot, outcome: Outcome) -> None:
        slot.outcome, slots = outcome, self._slots
        if slot is slots[0] and self._send_now(outcome):
            slots.popleft()
        if self._has_read_all or self._is_paused or (slots and slots[0].outcome is not None):
            self._has_work.set()

    def _send_now(self, outcome: Outcome) -> bool:
        if self._try_send is None or isinstance(outcome, Exception):
            return False
        return bool(self._try_send([(outcome.SerializeToString(), b"")]))
