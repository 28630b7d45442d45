"""The network between simulated nodes: it loses, delays, reorders and repeats what members say.

The core must live with all of that. What nodes forward to their leader goes through *streams*, as
in the product: in order and complete for as long as they last, and then broken, which both sides
may find out late.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from anchor.transport import ForwardRequest, ForwardResponse, TransportError
from tests.simulation.agenda import Overridable

if TYPE_CHECKING:
    import random
    from collections.abc import Callable, Mapping, Sequence

    from anchor.raft import Message
    from anchor.transport.codec.header import Envelope
    from tests.simulation.agenda import Scheduler
    from tests.simulation.node import Node
    from tests.simulation.trace import Trace

STREAM_TIMEOUT_MS = 1000.0  # after which a stream that carries nothing is taken to be broken
MAX_STREAM_DELAY_MS = 400.0  # more would be silence
RESET_MS = 3.0  # until others hear that a process has ended
LOCAL_LATENCY_MS = 0.2  # between processes of one host: clients and the node they ask


class NetworkConditions(NamedTuple):
    """How bad it is: chances are for each message."""

    delay_ms: float = 1.0  # most messages take from half of it to three times as long
    loss: float = 0.0
    duplication: float = 0.0
    late: float = 0.0
    late_ms: float = 400.0

    def __str__(self) -> str:
        """Say how bad: ``messages take 2 ms, 9% are lost``."""
        parts = {"are lost": self.loss, "come twice": self.duplication, "are late": self.late}
        bad = [f"{probability:.0%} {label}" for label, probability in parts.items() if probability]
        return ", ".join([f"messages take {self.delay_ms:g} ms", *bad])


RELIABLE = NetworkConditions()


class Network:
    """Carries messages between nodes, as the weather and the cuts let it."""

    def __init__(
        self, agenda: Scheduler, chance: random.Random, nodes: Mapping[str, Node], trace: Trace
    ) -> None:
        self.conditions = Overridable(RELIABLE)
        self.distance_ms = 0.0  # from any node to any other, whatever the weather
        self._agenda = agenda
        self._chance = chance
        self._nodes = nodes
        self._trace = trace
        self.checks_incarnations = False  # who have the id of a member, and are none
        self._dropped_up_to: dict[str, int] = {}  # up to this message, by sender or recipient
        self._cuts: dict[tuple[str, str], int] = {}  # how many, by sender and recipient
        self._streams: dict[Stream, None] = {}  # a set whose order does not depend on the machine

    # ----------------------------------------------------------------- cuts

    def cut(self, sender: str, recipient: str) -> None:
        """Let nothing through from one to the other until as many calls of ``mend``."""
        self._cuts[sender, recipient] = self._cuts.get((sender, recipient), 0) + 1

    def restore(self, sender: str, recipient: str) -> None:
        """Take one cut back."""
        self._cuts[sender, recipient] = self._cuts.get((sender, recipient), 0) - 1

    def heal(self) -> None:
        """Take all cuts back."""
        self._cuts.clear()

    def is_cut(self, sender: str, recipient: str) -> bool:
        """Whether nothing gets through this way."""
        return self._cuts.get((sender, recipient), 0) > 0

    def drop_in_flight(self, node_id: str) -> None:
        """Somebody else is there under this id from now on; what is on its way arrives no more."""
        self.checks_incarnations = True
        self._dropped_up_to[node_id] = self._trace.messages

    # ----------------------------------------------------------------- messages of members

    def delay_ms(self) -> float:
        """How long the next message takes."""
        conditions, draw = self.conditions.current, self._chance.random
        fraction = draw()
        delay_ms = self.distance_ms + conditions.delay_ms * (0.5 + 2.5 * fraction * fraction)
        if conditions.late and draw() < conditions.late:
            delay_ms += conditions.late_ms * draw()
        return delay_ms

    def send(self, message: Message) -> None:
        """Carry a message of the core, if nothing happens to it."""
        conditions = self.conditions.current
        number = self._trace.sent(message)
        if self._cuts.get((message.sender, message.recipient), 0) > 0 or (
            conditions.loss and self._chance.random() < conditions.loss
        ):
            self._trace.lost(number, message)
            return
        sender = self._nodes[message.sender].identity
        envelope = sender.envelope(message) if self.checks_incarnations else None
        self._agenda.after(self.delay_ms(), self._arrive, number, message, envelope)
        if conditions.duplication and self._chance.random() < conditions.duplication:
            self._agenda.after(self.delay_ms(), self._arrive, number, message, envelope)

    def _arrive(self, number: int, message: Message, envelope: Envelope | None) -> None:
        recipient = self._nodes.get(message.recipient)
        cut = self._cuts.get((message.sender, message.recipient), 0) > 0
        is_dropped = self._dropped_up_to and number <= max(
            self._dropped_up_to.get(message.sender, 0),
            self._dropped_up_to.get(message.recipient, 0),
        )
        if recipient is None or not recipient.up or cut or is_dropped:
            self._trace.lost(number, message)
            return
        if envelope is not None and not recipient.identity.accepts(message, envelope):
            self._trace.count("stranger refused")
            self._trace.lost(number, message)
            return
        recipient.receive(number, message)

    # ----------------------------------------------------------------- streams to a leader

    def open_stream(self, follower: Node, leader_id: str) -> Stream:
        """Open a stream of questions to a leader."""
        stream = Stream(self, follower, self._nodes[leader_id])
        self._streams[stream] = None
        return stream

    def deliver(
        self, stream: Stream, sender: str, recipient: str, action: Callable[[], None]
    ) -> None:
        """Bring one thing along a stream, behind all that went this way before."""
        if stream.is_stalled or self.is_cut(sender, recipient):
            stream.stall()
            return
        delay_ms = min(self.delay_ms(), MAX_STREAM_DELAY_MS)
        arrives_ms = max(self._agenda.now_ms + delay_ms, stream.arrives_ms.get(sender, 0.0))
        stream.arrives_ms[sender] = arrives_ms
        self._agenda.after(arrives_ms - self._agenda.now_ms, action)

    def later(self, delay_ms: float, action: Callable[[], None]) -> None:
        """Let a stream find something out."""
        self._agenda.after(delay_ms, action)

    def remove_stream(self, stream: Stream) -> None:
        """It is closed."""
        self._streams.pop(stream, None)

    def process_ended(self, node_id: str) -> None:
        """A node's process is gone, and its connections with it."""
        for stream in list(self._streams):
            if stream.follower.id == node_id:
                stream.close()
            elif stream.leader_id == node_id:
                stream.stall(RESET_MS)


class Stream:
    """One node's questions to its leader: what ``anchor.node.requests.forwarding`` needs of a stream."""

    def __init__(self, network: Network, follower: Node, leader: Node) -> None:
        self.follower = follower
        self.leader_id = leader.id
        self.closed = False
        self.is_stalled = False
        self.arrives_ms: dict[str, float] = {}  # the last thing of each side
        self._network = network
        self._leader = leader
        self._leader_start_count = leader.start_count

    def propose(self, number: int, batches: Sequence[bytes], judged_by: int = 0) -> None:
        """Ask for these to be proposed."""
        self._send_request(ForwardRequest(self.follower.id, number, tuple(batches), judged_by))

    def read_index(self, number: int, *, lease: bool = False) -> None:
        """Ask for a read index."""
        self._send_request(ForwardRequest(self.follower.id, number, read_index=True, lease=lease))

    def close(self) -> None:
        """End it; the asker knows."""
        self.closed = True
        self._network.remove_stream(self)

    def stall(self, after_ms: float = STREAM_TIMEOUT_MS) -> None:
        """Carry nothing any more; the asker finds that out later."""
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
        leader.do(lambda: leader.asked(request, self._send_response))

    def _send_response(self, response: ForwardResponse) -> None:
        if not self.closed:
            self._network.deliver(
                self, self.leader_id, self.follower.id, lambda: self._arrive_at_follower(response)
            )

    def _arrive_at_follower(self, response: ForwardResponse) -> None:
        if not self.closed and not self.is_stalled:
            self.follower.do(lambda: self.follower.forwarding.on_response(self.leader_id, response))

    def _break(self) -> None:
        if not self.closed:
            self.close()
            self.follower.do(lambda: self.follower.forwarding.on_stream_broken(self.leader_id))
