"""The simulated network, which loses, delays, reorders and duplicates Raft messages.

The Raft core must tolerate all of that. Requests forwarded to the leader use *streams*, as in the
product: a stream is ordered and reliable until it breaks, and either side may notice the break
late.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from anchor.transport import ForwardRequest, ForwardResponse, TransportError
from tests.simulation.world.scheduler import Overridable

if TYPE_CHECKING:
    import random
    from collections.abc import Callable, Mapping, Sequence

    from anchor.raft import Message
    from anchor.transport.codec import Header
    from tests.simulation.world.node import Node
    from tests.simulation.world.scheduler import Scheduler
    from tests.simulation.world.trace import Trace

STREAM_TIMEOUT_MS = 1000.0  # a stream that delivers nothing for this long is considered broken
MAX_STREAM_DELAY_MS = 400.0  # stays below the stream timeout
RESET_MS = 3.0  # time until peers notice that a process has died
LOCAL_LATENCY_MS = 0.2  # latency between a client and a node on the same host


class NetworkConditions(NamedTuple):
    """Network quality. The probabilities apply to each message."""

    delay_ms: float = 1.0  # most messages take 0.5 to 3 times this long
    loss: float = 0.0
    duplication: float = 0.0
    late: float = 0.0
    late_ms: float = 400.0

    def __str__(self) -> str:
        """Describe the conditions: ``messages take 2 ms, 9% are lost``."""
        parts = {"are lost": self.loss, "are duplicated": self.duplication, "are late": self.late}
        bad = [f"{probability:.0%} {label}" for label, probability in parts.items() if probability]
        return ", ".join([f"messages take {self.delay_ms:g} ms", *bad])


RELIABLE = NetworkConditions()


class Network:
    """Delivers messages between nodes, subject to the current conditions and cut links."""

    def __init__(
        self, agenda: Scheduler, rng: random.Random, nodes: Mapping[str, Node], trace: Trace
    ) -> None:
        self.conditions = Overridable(RELIABLE)
        self.distance_ms = 0.0  # base one-way latency between any two nodes
        self._agenda = agenda
        self._rng = rng
        self._nodes = nodes
        self._trace = trace
        self.checks_incarnations = (
            False  # True once some node has a member's ID but a new incarnation
        )
        self._dropped_up_to: dict[
            str, int
        ] = {}  # by node: its messages up to this number are dropped
        # number of active cuts, by sender and recipient
        self._cuts: dict[tuple[str, str], int] = {}
        self._streams: dict[Stream, None] = {}  # a set with a deterministic order

    # ----------------------------------------------------------------- cuts

    def cut(self, sender: str, recipient: str) -> None:
        """Drop all traffic in one direction. Cuts nest; each needs one ``restore``."""
        self._cuts[sender, recipient] = self._cuts.get((sender, recipient), 0) + 1

    def restore(self, sender: str, recipient: str) -> None:
        """Undo one cut."""
        self._cuts[sender, recipient] = self._cuts.get((sender, recipient), 0) - 1

    def heal(self) -> None:
        """Undo all cuts."""
        self._cuts.clear()

    def is_cut(self, sender: str, recipient: str) -> bool:
        """Return whether traffic in this direction is dropped."""
        return self._cuts.get((sender, recipient), 0) > 0

    def drop_in_flight(self, node_id: str) -> None:
        """Drop the in-flight messages from and to a node that has a new incarnation."""
        self.checks_incarnations = True
        self._dropped_up_to[node_id] = self._trace.messages

    # ----------------------------------------------------------------- Raft messages

    def delay_ms(self) -> float:
        """Draw the latency of the next message."""
        conditions, draw = self.conditions.current, self._rng.random
        fraction = draw()
        delay_ms = self.distance_ms + conditions.delay_ms * (0.5 + 2.5 * fraction * fraction)
        if conditions.late and draw() < conditions.late:
            delay_ms += conditions.late_ms * draw()
        return delay_ms

    def send(self, message: Message) -> None:
        """Send a Raft message, which may be lost or duplicated."""
        conditions = self.conditions.current
        number = self._trace.sent(message)
        if self._cuts.get((message.sender, message.recipient), 0) > 0 or (
            conditions.loss and self._rng.random() < conditions.loss
        ):
            self._trace.lost(number, message)
            return
        sender = self._nodes[message.sender].identity
        header = sender.header(message) if self.checks_incarnations else None
        self._agenda.after(self.delay_ms(), self._arrive, number, message, header)
        if conditions.duplication and self._rng.random() < conditions.duplication:
            self._agenda.after(self.delay_ms(), self._arrive, number, message, header)

    def _arrive(self, number: int, message: Message, header: Header | None) -> None:
        recipient = self._nodes.get(message.recipient)
        cut = self._cuts.get((message.sender, message.recipient), 0) > 0
        is_dropped = self._dropped_up_to and number <= max(
            self._dropped_up_to.get(message.sender, 0),
            self._dropped_up_to.get(message.recipient, 0),
        )
        if recipient is None or not recipient.up or cut or is_dropped:
            self._trace.lost(number, message)
            return
        if header is not None and not recipient.identity.accepts(message, header):
            self._trace.count("wrong incarnation rejected")
            self._trace.lost(number, message)
            return
        recipient.receive(number, message)

    # ----------------------------------------------------------------- streams to a leader

    def open_stream(self, follower: Node, leader_id: str) -> Stream:
        """Open a stream for forwarding requests to a leader."""
        stream = Stream(self, follower, self._nodes[leader_id])
        self._streams[stream] = None
        return stream

    def deliver(
        self, stream: Stream, sender: str, recipient: str, action: Callable[[], None]
    ) -> None:
        """Deliver one item on a stream, after all earlier items in the same direction."""
        if stream.is_stalled or self.is_cut(sender, recipient):
            stream.stall()
            return
        delay_ms = min(self.delay_ms(), MAX_STREAM_DELAY_MS)
        arrives_ms = max(self._agenda.now_ms + delay_ms, stream.arrives_ms.get(sender, 0.0))
        stream.arrives_ms[sender] = arrives_ms
        self._agenda.after(arrives_ms - self._agenda.now_ms, action)

    def later(self, delay_ms: float, action: Callable[[], None]) -> None:
        """Schedule an action for a stream."""
        self._agenda.after(delay_ms, action)

    def remove_stream(self, stream: Stream) -> None:
        """Stop tracking a closed stream."""
        self._streams.pop(stream, None)

    def process_ended(self, node_id: str) -> None:
        """Break the streams of a node whose process has died."""
        for stream in list(self._streams):
            if stream.follower.id == node_id:
                stream.close()
            elif stream.leader_id == node_id:
                stream.stall(RESET_MS)


class Stream:
    """A forwarding stream from a node to its leader, with the product's stream interface."""

    def __init__(self, network: Network, follower: Node, leader: Node) -> None:
        self.follower = follower
        self.leader_id = leader.id
        self.closed = False
        self.is_stalled = False
        self.arrives_ms: dict[str, float] = {}  # arrival time of the last item, by sender
        self._network = network
        self._leader = leader
        self._leader_start_count = leader.start_count

    def propose(self, number: int, batches: Sequence[bytes], auth_version: int = 0) -> None:
        """Forward batches for the leader to propose."""
        self._send_request(ForwardRequest(self.follower.id, number, tuple(batches), auth_version))

    def renew(self, number: int, batch: bytes, auth_version: int) -> None:
        """Forward a batch of renewals, to which the leader responds with their TTLs."""
        self._send_request(
            ForwardRequest(self.follower.id, number, (batch,), auth_version, renewals=True)
        )

    def read_index(self, number: int, *, lease: bool = False, term: int = 0) -> None:
        """Request a read index."""
        self._send_request(
            ForwardRequest(self.follower.id, number, read_index=True, lease=lease, term=term)
        )

    def close(self) -> None:
        """Close the stream from the follower's side."""
        self.closed = True
        self._network.remove_stream(self)

    def stall(self, after_ms: float = STREAM_TIMEOUT_MS) -> None:
        """Stop delivering. The follower notices after ``after_ms``."""
        if not self.is_stalled:
            self.is_stalled = True
            self._network.later(after_ms, self._break)

    def _send_request(self, request: ForwardRequest) -> None:
        if self.closed:
            raise TransportError(f"the stream to {self.leader_id} is closed")
        self._network.deliver(
            self, self.follower.id, self.leader_id, lambda: self._arrive_at_leader(request)
        )

    def _arrive_at_leader(self, request: ForwardRequest) -> None:
        leader = self._leader
        if self.closed or self.is_stalled:
            return
        if not leader.up or leader.start_count != self._leader_start_count:
            self.stall(RESET_MS)
            return
        leader.do(lambda: leader.peer_handler.on_forward(request, self._send_response))

    def _send_response(self, response: ForwardResponse) -> None:
        if not self.closed:
            self._network.deliver(
                self, self.leader_id, self.follower.id, lambda: self._arrive_at_follower(response)
            )

    def _arrive_at_follower(self, response: ForwardResponse) -> None:
        if not self.closed and not self.is_stalled:
            follower = self.follower
            follower.do(lambda: follower.peer_handler.on_forward_response(self.leader_id, response))

    def _break(self) -> None:
        if not self.closed:
            self.close()
            self.follower.do(lambda: self.follower.peer_handler.on_forward_broken(self.leader_id))
