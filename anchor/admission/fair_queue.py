"""The requests that wait for admission. Clients take turns, and so do the flows of each client.

A *client* is a user, or else an address. A *flow* is one method on one gRPC connection. Over
HTTP/1.1 it is one kind of request from one address, because each connection carries only one.
"""

from __future__ import annotations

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
    start_by: float  # after this time, the response would come too late
    on_decided: Callable[[bool], None]


class Flow(deque[Ticket]):
    """The waiting requests of one flow, oldest first. It has not been empty ``since`` that time."""

    __slots__ = ("since",)
    since: float


class FairQueue:
    """Adds and removes a ticket in constant time."""

    def __init__(self) -> None:
        self.size = 0
        self._clients: OrderedDict[str, OrderedDict[Hashable, Flow]] = OrderedDict()

    def flows_of(self, client: str) -> Mapping[Hashable, Flow]:
        """Return the flows in which a client has waiting requests."""
        return self._clients.get(client, {})

    def add(self, ticket: Ticket) -> Flow:
        """Append a ticket to its flow, and return that."""
        flows = self._clients.get(ticket.client)
        if flows is None:
            flows = self._clients[ticket.client] = OrderedDict()
        flow = flows.get(ticket.flow)
        if flow is None:
            flow = flows[ticket.flow] = Flow()
            flow.since = ticket.arrived_at
        flow.append(ticket)
        self.size += 1
        return flow

    def take_next(self) -> Ticket:
        """Remove the oldest ticket of the flow whose turn it is. The queue must not be empty."""
        client, flows = next(iter(self._clients.items()))
        key, flow = next(iter(flows.items()))
        self._clients.move_to_end(client)
        flows.move_to_end(key)
        return self.take_from(flow)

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
