"""The requests that wait for admission. Clients take turns, and so do the flows of each client.

A *client* is a user, or else an address. A *flow* is one method on one gRPC connection, with
similar timeouts. Over HTTP/1.1 it is one kind of request from one address and user agent, because
each connection carries only one.
"""

from __future__ import annotations

import math
from bisect import insort
from collections import OrderedDict, deque
from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Hashable, Mapping

    from anchor.event_loop.request_trace import Requester


@dataclass(slots=True, eq=False)
class Ticket:
    """A waiting request. ``on_decided`` gets True if it may run, and False if it is refused."""

    requester: Requester
    client: str
    flow: Hashable
    arrived_at: float
    timeout_seconds: float  # the client's, from then on; infinite if the request states none
    on_decided: Callable[[bool], None]
    queued_at: float = math.inf  # much later than its arrival if the upload was slow


Flow = deque[Ticket]
"""The waiting requests of one flow, oldest first."""


class FairQueue:
    """Removes a ticket in constant time, and likewise adds the newest one of a flow."""

    def __init__(self) -> None:
        self.size = 0
        self.favored: Flow | None = None  # it gets an extra turn after each regular one
        self._is_extra_turn = False
        self._clients: OrderedDict[str, OrderedDict[Hashable, Flow]] = OrderedDict()

    def flows_of(self, client: str) -> Mapping[Hashable, Flow]:
        """Return the flows in which a client has waiting requests."""
        return self._clients.get(client, {})

    def turns_ahead(self, client: str, flow: Hashable) -> int:
        """Return how many requests would start before a new one, if no flow runs empty."""
        flows = self._clients.get(client)
        return len(flows.get(flow, ())) * len(flows) * len(self._clients) if flows else 0

    def add(self, ticket: Ticket) -> Flow:
        """Add a ticket to its flow, and return that."""
        flows = self._clients.get(ticket.client)
        if flows is None:
            flows = self._clients[ticket.client] = OrderedDict()
        flow = flows.get(ticket.flow)
        if flow is None:
            flow = flows[ticket.flow] = deque()
        if flow and ticket.arrived_at < flow[-1].arrived_at:
            insort(flow, ticket, key=lambda each: each.arrived_at)
        else:
            flow.append(ticket)
        self.size += 1
        return flow

    def take_next(self) -> Ticket:
        """Remove the oldest ticket of the flow whose turn it is. The queue must not be empty."""
        if self._is_extra_turn and self.favored:
            return self.take_from(self.favored)
        self._is_extra_turn = False
        flows = next(iter(self._clients.values()))
        return self.take_from(next(iter(flows.values())))

    def end_turn(self, ticket: Ticket) -> None:
        """Move the client and the flow of a ticket that starts behind the others."""
        was_regular = not self._is_extra_turn
        self._is_extra_turn = was_regular
        if was_regular and (flows := self._clients.get(ticket.client)):
            self._clients.move_to_end(ticket.client)
            if ticket.flow in flows:
                flows.move_to_end(ticket.flow)

    def take_from(self, flow: Flow) -> Ticket:
        """Remove the oldest ticket of this flow, which keeps its turn."""
        ticket = flow.popleft()
        self.size -= 1
        if not flow:
            flows = self._clients[ticket.client]
            del flows[ticket.flow]
            if not flows:
                del self._clients[ticket.client]
        return ticket

    def flows(self) -> list[Flow]:
        """Return the flows, none of which is empty."""
        return [flow for flows in self._clients.values() for flow in flows.values()]
