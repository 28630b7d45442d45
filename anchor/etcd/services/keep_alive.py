"""One LeaseKeepAlive stream: its renewals run concurrently, and are answered in request order.

A client renews all its leases on one stream. With thousands of them, sequential renewals would let
the last ones expire.

etcd's client repeats a renewal every 500 ms until it gets a response, which multiplies the load of
a slow cluster. A TTL must not start before its request was sent, so repeats cannot get the response
of the running renewal. If that was slow, they get the TTL that it has left. Otherwise, or if
little is left, they share one further renewal.

One greenlet reads the requests and submits them. A renewal's callback sends the response itself if
that needs no waiting. The call's own greenlet sends the other responses, and raises the errors.
"""

from __future__ import annotations

import math
from collections import deque
from contextvars import copy_context
from dataclasses import dataclass
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, TypeAlias

from gevent.event import Event

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError
from anchor.event_loop.request_trace import (
    Trace,
    current_requester,
    current_trace,
    spawn_with_context,
    stream_reporter,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

MAX_CONCURRENT_RENEWALS = 100
SLOW_RENEWAL_SECONDS = 0.4  # more than a renewal waits for a shared round
MIN_SHARE_LEFT = 0.7  # of the TTL

Outcome: TypeAlias = "pb.LeaseKeepAliveResponse | Exception"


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
        self._context = copy_context()  # for repeats, which say nothing about the client's pace
        self._context.run(current_requester.set, None)
        self._has_read_all = False
        self._has_work = Event()
        self._has_space = Event()

    def serve(self, requests: Iterator[pb.LeaseKeepAliveRequest]) -> None:
        """Respond to all requests, or raise the first error."""
        slots, reader = self._slots, spawn_with_context(self._read, requests)
        try:
            while slots or not self._has_read_all:
                outcome = slots[0].outcome if slots else None
                if outcome is None:
                    self._has_work.clear()
                    self._has_work.wait()
                elif isinstance(outcome, Exception):
                    raise outcome
                else:
                    self._send(outcome)
                    self._remove_first()
        finally:
            self._repeats.clear()
            reader.kill(block=False)  # renewals in progress finish on their own

    def _read(self, requests: Iterator[pb.LeaseKeepAliveRequest]) -> None:
        try:
            for request in requests:
                self._slots.append(slot := _Slot())
                if request.ID in self._repeats:
                    self._repeats[request.ID].append(slot)
                else:
                    self._start(request.ID, [slot])
                while len(self._slots) >= MAX_CONCURRENT_RENEWALS:
                    self._has_space.clear()
                    self._has_space.wait()
        except Exception as error:  # noqa: BLE001 - any error ends the call
            self._slots.append(_Slot(error))
        self._has_read_all = True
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
            self._context.copy().run(self._start, lease, repeats)
            return
        remainder = pb.LeaseKeepAliveResponse(header=outcome.header, ID=lease, TTL=ttl_left)
        for slot in repeats:
            self._respond(slot, remainder)

    def _respond(self, slot: _Slot, outcome: Outcome) -> None:
        slot.outcome, slots = outcome, self._slots
        if slot is slots[0] and self._send_now(outcome):
            self._remove_first()
        if self._has_read_all or (slots and slots[0].outcome is not None):
            self._has_work.set()

    def _send_now(self, outcome: Outcome) -> bool:
        if self._try_send is None or isinstance(outcome, Exception):
            return False
        return bool(self._try_send([(outcome.SerializeToString(), b"")]))

    def _remove_first(self) -> None:
        self._slots.popleft()
        self._has_space.set()
