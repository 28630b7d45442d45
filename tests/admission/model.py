"""A node with the real admission policy, and its clients, in virtual time."""

import math
import random
from collections import defaultdict, deque
from dataclasses import dataclass

from anchor.admission.fair_queue import Ticket
from anchor.admission.policy import TICK_SECONDS, AdmissionPolicy, latest_start

STEP, BACKOFF_STEPS = 0.005, 100


@dataclass
class Sender:
    """Sends ``rate`` requests per second, or a new one after each if it ``repeats``."""

    name: str = "heavy"
    rate: float = 0
    timeout: float = 1.0
    states_timeout: bool = True  # as over gRPC
    flows: int = 1
    repeats: bool = False
    served: int = 0
    refused: int = 0
    timed_out: int = 0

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

    Without ``is_bottleneck``, that capacity is another member's, and this node is idle.
    """

    def __init__(self, capacity=1000, latency=0.0, *, is_bottleneck=True):
        self.policy = AdmissionPolicy()
        self.capacity, self.latency, self.is_bottleneck = capacity, latency, is_bottleneck
        self.has_leader = True
        self.now = 0.0
        self.started_for_gone_clients = 0
        self._running = deque()
        self._repeats = defaultdict(list)  # by step
        self._steps = self._busy = self._credit = 0
        self._random = random.Random(0)

    def send(self, sender, count=1):
        for _ in range(count):
            request = Request(self, sender)
            flow = id(sender), self._random.randrange(sender.flows)
            start_by = latest_start(self.now, sender.timeout if sender.states_timeout else None)
            ticket = Ticket(request, sender.name, flow, self.now, start_by, None)
            if self.policy.try_start(request, self.now) or self.policy.try_overtake(ticket):
                self._running.append((self.now, request))
            elif self.policy.try_refuse(ticket.client, ticket.flow, ticket.arrived_at):
                self._end(request, is_served=False)
            else:
                self.policy.enqueue(ticket)

    def run(self, seconds, *senders):
        for _ in range(round(seconds / STEP)):
            self._steps += 1
            self.now = self._steps * STEP
            for sender in senders:
                self.send(sender, math.floor(sender.rate * STEP + self._random.random()))
            for sender in self._repeats.pop(self._steps, ()):
                self.send(sender)
            self._work()
            if self._steps % round(TICK_SECONDS / STEP) == 0:
                is_saturated = self.is_bottleneck and self._busy > 0.7 * TICK_SECONDS
                self.policy.tick(self.now, is_saturated=is_saturated, has_leader=self.has_leader)
                self._busy = 0
            self._decide()

    def _work(self):
        self._credit = self._credit % 1 + self.capacity * STEP * self.has_leader
        while self._credit >= 1 and self._running:
            if self._running[0][0] + self.latency > self.now:
                return
            self._credit -= 1
            self._busy += 1 / self.capacity
            _, request = self._running.popleft()
            self.policy.release(request)
            self._end(request, is_served=True)

    def _decide(self):
        while self.policy.can_start:
            if ticket := self.policy.start_next(self.now):
                self.started_for_gone_clients += ticket.requester.has_cancelled()
                self._running.append((self.now, ticket.requester))
        while self.policy.refused:
            self._end(self.policy.refused.popleft().requester, is_served=False)

    def _end(self, request, *, is_served):
        sender = request.sender
        if request.has_cancelled():
            sender.timed_out += 1
        elif is_served:
            sender.served += 1
        else:
            sender.refused += 1
        if sender.repeats:
            self._repeats[self._steps + (1 if is_served else BACKOFF_STEPS)].append(sender)
