"""The network between simulated nodes: it loses, delays, reorders and repeats what members say.

The core must live with all of that. What nodes forward to their leader goes through *streams*, as
in the product: in order and complete for as long as they last, and then broken, which both sides
may find out late.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from anchor.transport import ForwardRequest, ForwardResponse, TransportError
from tests.simulation.agenda import Passing

if TYPE_CHECKING:
    import random
    from collections.abc import Callable, Mapping, Sequence

    from anchor.raft import Message
    from anchor.transport.codec.header import Envelope
    from tests.simulation.agenda import Agenda
    from tests.simulation.node import Node
    from tests.simulation.trace import Trace

SILENCE_MS = 1000.0  # after which a stream that carries nothing is taken to be broken
STREAM_DELAY_MS_MAX = 400.0  # more would be silence
RESET_MS = 3.0  # until others hear that a process has ended
CLOSE_MS = 0.2  # between processes of one host: clients and the node they ask


class Weather(NamedTuple):
    """How bad it is: chances are for each message."""

    delay_ms: float = 1.0  # most messages take from half of it to three times as long
    loss: float = 0.0
    duplication: float = 0.0
    late: float = 0.0
    late_ms: float = 400.0

    def __str__(self) -> str:
        """Say how bad: ``messages take 2 ms, 9% are lost``."""
        parts = {"are lost": self.loss, "come twice": self.duplication, "are late": self.late}
        bad = [f"{chance:.0%} {what}" for what, chance in parts.items() if chance]
        return ", ".join([f"messages take {self.delay_ms:g} ms", *bad])


CALM = Weather()


class Network:
    """Carries messages between nodes, as the weather and the cuts let it."""

    def __init__(
        self, agenda: Agenda, chance: random.Random, nodes: Mapping[str, Node], trace: Trace
    ) -> None:
        self.weather = Passing(CALM)
        self.distance_ms = 0.0  # from any node to any other, whatever the weather
        self._agenda = agenda
        self._chance = chance
        self._nodes = nodes
        self._trace = trace
        self.has_strangers = False  # who have the id of a member, and are none
        self._voided: dict[str, int] = {}  # up to this message, by sender or recipient
        self._cuts: dict[tuple[str, str], int] = {}  # how many, by sender and recipient
        self._streams: dict[Stream, None] = {}  # a set whose order does not depend on the machine

    # ----------------------------------------------------------------- cuts

    def cut(self, sender: str, recipient: str) -> None:
        """Let nothing through from one to the other until as many calls of ``mend``."""
        self._cuts[sender, recipient] = self._cuts.get((sender, recipient), 0) + 1

    def mend(self, sender: str, recipient: str) -> None:
        """Take one cut back."""
        self._cuts[sender, recipient] = self._cuts.get((sender, recipient), 0) - 1

    def heal(self) -> None:
        """Take all cuts back."""
        self._cuts.clear()

    def is_cut(self, sender: str, recipient: str) -> bool:
        """Whether nothing gets through this way."""
        return self._cuts.get((sender, recipient), 0) > 0

    def renew(self, node_id: str) -> None:
        """Somebody else is there under this id from now on; what is on its way arrives no more."""
        self.has_strangers = True
        self._voided[node_id] = self._trace.messages

    # ----------------------------------------------------------------- messages of members

    def delay_ms(self) -> float:
        """How long the next message takes."""
        weather, draw = self.weather.now, self._chance.random
        share = draw()
        delay_ms = self.distance_ms + weather.delay_ms * (0.5 + 2.5 * share * share)
        if weather.late and draw() < weather.late:
            delay_ms += weather.late_ms * draw()
        return delay_ms

    def send(self, message: Message) -> None:
        """Carry a message of the core, if nothing happens to it."""
        weather = self.weather.now
        number = self._trace.sent(message)
        if self._cuts.get((message.sender, message.recipient), 0) > 0 or (
            weather.loss and self._chance.random() < weather.loss
        ):
            self._trace.lost(number, message)
            return
        sender = self._nodes[message.sender].identity
        envelope = sender.envelope(message) if self.has_strangers else None
        self._agenda.after(self.delay_ms(), self._arrive, number, message, envelope)
        if weather.duplication and self._chance.random() < weather.duplication:
            self._agenda.after(self.delay_ms(), self._arrive, number, message, envelope)

    def _arrive(self, number: int, message: Message, envelope: Envelope | None) -> None:
        recipient = self._nodes.get(message.recipient)
        cut = self._cuts.get((message.sender, message.recipient), 0) > 0
        is_void = self._voided and number <= max(
            self._voided.get(message.sender, 0), self._voided.get(message.recipient, 0)
        )
        if recipient is None or not recipient.up or cut or is_void:
            self._trace.lost(number, message)
            return
        if envelope is not None and not recipient.identity.admits(message, envelope):
            self._trace.count("stranger refused")
            self._trace.lost(number, message)
            return
        recipient.receive(number, message)

    # ----------------------------------------------------------------- streams to a leader

    def open_stream(self, asker: Node, leader_id: str) -> Stream:
        """Open a stream of questions to a leader."""
        stream = Stream(self, asker, self._nodes[leader_id])
        self._streams[stream] = None
        return stream

    def carry(
        self, stream: Stream, sender: str, recipient: str, action: Callable[[], None]
    ) -> None:
        """Bring one thing along a stream, behind all that went this way before."""
        if stream.is_silent or self.is_cut(sender, recipient):
            stream.fall_silent()
            return
        delay_ms = min(self.delay_ms(), STREAM_DELAY_MS_MAX)
        arrives_ms = max(self._agenda.now_ms + delay_ms, stream.arrives_ms.get(sender, 0.0))
        stream.arrives_ms[sender] = arrives_ms
        self._agenda.after(arrives_ms - self._agenda.now_ms, action)

    def later(self, delay_ms: float, action: Callable[[], None]) -> None:
        """Let a stream find something out."""
        self._agenda.after(delay_ms, action)

    def forget(self, stream: Stream) -> None:
        """It is closed."""
        self._streams.pop(stream, None)

    def process_ended(self, node_id: str) -> None:
        """A node's process is gone, and its connections with it."""
        for stream in list(self._streams):
            if stream.asker.id == node_id:
                stream.close()
            elif stream.leader_id == node_id:
                stream.fall_silent(RESET_MS)


class Stream:
    """One node's questions to its leader: what ``anchor.node.requests.forwarding`` needs of a stream."""

    def __init__(self, network: Network, asker: Node, leader: Node) -> None:
        self.asker = asker
        self.leader_id = leader.id
        self.closed = False
        self.is_silent = False
        self.arrives_ms: dict[str, float] = {}  # the last thing of each side
        self._network = network
        self._leader = leader
        self._leader_life = leader.lives

    def propose(self, number: int, batches: Sequence[bytes], judged_by: int = 0) -> None:
        """Ask for these to be proposed."""
        self._ask(ForwardRequest(self.asker.id, number, tuple(batches), judged_by))

    def read_index(self, number: int, *, lease: bool = False) -> None:
        """Ask for a read index."""
        self._ask(ForwardRequest(self.asker.id, number, read_index=True, lease=lease))

    def close(self) -> None:
        """End it; the asker knows."""
        self.closed = True
        self._network.forget(self)

    def fall_silent(self, after_ms: float = SILENCE_MS) -> None:
        """Carry nothing any more; the asker finds that out later."""
        if not self.is_silent:
            self.is_silent = True
            self._network.later(after_ms, self._break)

    def _ask(self, request: ForwardRequest) -> None:
        if self.closed:
            raise TransportError(f"the stream to {self.leader_id} is closed")
        self._network.carry(
            self, self.asker.id, self.leader_id, lambda: self._arrive_at_leader(request)
        )

    def _arrive_at_leader(self, request: ForwardRequest) -> None:
        leader = self._leader
        if self.closed or self.is_silent:
            return
        if not leader.up or leader.lives != self._leader_life:
            self.fall_silent(RESET_MS)
            return
        leader.do(lambda: leader.asked(request, self._answer))

    def _answer(self, response: ForwardResponse) -> None:
        if not self.closed:
            self._network.carry(
                self, self.leader_id, self.asker.id, lambda: self._arrive_at_asker(response)
            )

    def _arrive_at_asker(self, response: ForwardResponse) -> None:
        if not self.closed and not self.is_silent:
            self.asker.do(lambda: self.asker.forwarding.answered(self.leader_id, response))

    def _break(self) -> None:
        if not self.closed:
            self.close()
            self.asker.do(lambda: self.asker.forwarding.broken(self.leader_id))
