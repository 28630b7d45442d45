"""A node with the real admission policy, and its clients, in virtual time."""

import math
import random
from collections import deque
from dataclasses import dataclass

from anchor.admission.control import SATURATED_SHARE
from anchor.admission.fair_queue import Ticket
from anchor.admission.limit import TICK_SECONDS
from anchor.admission.policy import AdmissionPolicy

STEP = 0.005


@dataclass
class Sender:
    """Sends ``rate`` requests per second, or a new one after each if it ``repeats``.

    Senders with the same ``name`` share an address. With the same ``kind`` of request and the same
    stated timeout, they share their flows too.
    """

    name: str = "heavy"
    rate: float = 0
    timeout: float = 1.0
    states_timeout: bool = True  # as over gRPC
    kind: str = "put"
    flows: int = 1
    repeats: bool = False
    cost: float = 1.0  # of each request, in units of the node's capacity
    served: int = 0
    refused: int = 0
    timed_out: int = 0
    slowest: float = 0.0  # the highest latency

    @property
    def failed(self):
        return self.refused + self.timed_out

    def reset(self):
        self.served = self.refused = self.timed_out = 0


class Request:
    """A request whose client gives up after its timeout."""

    def __init__(self, node, sender):
        self.node, self.sender, self.sent_at = node, sender, node.now

    def has_cancelled(self, *, others_wait=True):  # noqa: ARG002
        return self.node.now > self.sent_at + self.sender.timeout


class Node:
    """Completes ``capacity`` requests per second, each no sooner than ``latency`` after its start.

    With ``fsync``, a request first waits for a whole sync of that length, along with others.
    Without ``is_bottleneck``, the capacity is another member's, and this node is idle.
    Without ``has_admission``, the node starts each request on arrival.
    """

    def __init__(self, capacity=1000, latency=0.0, *, is_bottleneck=True, seed=0):
        self.policy = AdmissionPolicy()
        self.capacity, self.latency, self.is_bottleneck = capacity, latency, is_bottleneck
        self.fsync = 0.0
        self.has_admission = self.has_leader = True
        self.is_leader_paused = False
        self.now = 0.0
        self.started_for_gone_clients = 0
        self._running = deque()  # with the time from which each only needs CPU time
        self._repeats = []
        self._steps = self._busy = self._credit = 0
        self._random = random.Random(seed)

    def send(self, sender, count=1):
        policy, now = self.policy, self.now
        timeout = sender.timeout if sender.states_timeout else math.inf
        for _ in range(count):
            request = Request(self, sender)
            flow = sender.name, sender.kind, timeout, self._random.randrange(sender.flows)
            ticket = Ticket(request, sender.name, flow, now, timeout, None)
            if not self.has_admission or policy.try_start(request, now):
                self._start(request)
            elif policy.refuses(sender.name, flow):
                self._end(request, is_served=False)
            elif policy.try_overtake(ticket, now):
                self._start(request)
            else:
                policy.enqueue(ticket, now)

    def run(self, seconds, *senders):
        for _ in range(round(seconds / STEP)):
            self._steps += 1
            self.now = self._steps * STEP
            arrivals, self._repeats = self._repeats, []
            for sender in senders:
                arrivals += [sender] * math.floor(sender.rate * STEP + self._random.random())
            self._random.shuffle(arrivals)
            for sender in arrivals:
                self.send(sender)
            if self.has_leader and not self.is_leader_paused:
                self._work()
            if self._steps % round(TICK_SECONDS / STEP) == 0:
                is_saturated = self.is_bottleneck and self._busy > SATURATED_SHARE * TICK_SECONDS
                self.policy.tick(self.now, is_saturated=is_saturated, has_leader=self.has_leader)
                self._busy = 0
            self._decide()

    def _start(self, request):
        synced_at = (self.now // self.fsync + 2) * self.fsync if self.fsync else self.now
        self._running.append((synced_at + self.latency, request))

    def _work(self):
        self._credit += STEP
        self._busy += STEP
        while self._credit > 0 and self._running and self._running[0][0] <= self.now:
            _, request = self._running.popleft()
            self._credit -= request.sender.cost / self.capacity
            self.policy.release(request)
            self._end(request, is_served=True)
        idle = max(0, self._credit)
        self._credit -= idle
        self._busy -= idle

    def _decide(self):
        while self.policy.can_start:
            if ticket := self.policy.start_next(self.now):
                self.started_for_gone_clients += ticket.requester.has_cancelled()
                self._start(ticket.requester)
        while self.policy.refused:
            self._end(self.policy.refused.popleft().requester, is_served=False)

    def _end(self, request, *, is_served):
        sender = request.sender
        sender.slowest = max(sender.slowest, self.now - request.sent_at)
        if request.has_cancelled():
            sender.timed_out += 1
        elif is_served:
            sender.served += 1
        else:
            sender.refused += 1
        if sender.repeats:
            self._repeats.append(sender)
