"""Injects Raft messages that a correct member must ignore into a whole simulated cluster.

A member trusts its leader and its voters, so some forged messages do change its state. But it must
ignore a response from another epoch, a leader of an old term, and a vote from a non-member. These
are injected into ``tests.support.raft.simulation`` along with its other faults. All its invariants
must hold, and the members must converge.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from anchor.raft import (
    AppendEntriesResponse,
    InstallSnapshotResponse,
    InvalidMessage,
    Message,
    RequestVote,
    RequestVoteResponse,
)
from tests.fuzzing.mutators.choices import Choices
from tests.fuzzing.mutators.raft_messages import FaultyPeer
from tests.fuzzing.target import Target
from tests.support.raft.invariants import Checker
from tests.support.raft.server import Server
from tests.support.raft.simulation import IDS, Simulation

NON_MEMBER = "stranger"
MESSAGE_BYTES = 60


@contextmanager
def open_target(_recorded: Path | None = None) -> Iterator[Target]:
    """Yield the target. An input is just the simulation's seed."""
    yield Target(fuzz, [b"%d" % number for number in range(20)], max_bytes=8)


def fuzz(data: bytes) -> set[str]:
    """Run one simulation. No error is declared."""
    simulation = ForgingSimulation(int.from_bytes(data, "big"))
    simulation.run()
    return {event for event in simulation.seen if event.startswith("forged")}


class RecentMessages(Checker):
    """Records each member's recent messages, so that responses to them can be forged."""

    def __init__(self) -> None:
        self.sent: dict[str, deque[Message]] = {}

    def before_send(self, server: Server, messages: Sequence[Message]) -> None:
        """Record the messages."""
        self.sent.setdefault(server.id, deque(maxlen=8)).extend(messages)


class ForgingSimulation(Simulation):
    """A simulation that also injects forged messages."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self._recent = RecentMessages()
        for server in self.servers:
            server.observers = [*server.observers, self._recent]
        # The non-member's ID must exist in the network, but it never responds.
        self.cluster.add(NON_MEMBER).crash()

    def _send_requests(self) -> None:
        super()._send_requests()
        server = self.rng.choice(self.servers)
        if self._awake(server):
            choices = Choices(self.rng.randbytes(MESSAGE_BYTES))
            sent = self._recent.sent.get(server.id, ())
            message = FaultyPeer(choices, server, list(sent)).next_message()
            if message.sender in self.cluster.servers and is_harmless(message, server):
                self._deliver(server, message)

    def _deliver(self, server: Server, message: Message) -> None:
        try:
            server.step(message)
        except InvalidMessage:
            self.seen[f"forged and rejected: {type(message).__name__}"] += 1
        else:
            self.seen[f"forged: {type(message).__name__}"] += 1


def is_harmless(message: Message, recipient: Server) -> bool:
    """Return whether the recipient must ignore the message, or can accept it safely."""
    term = recipient.raft.term
    match message:
        case AppendEntriesResponse(epoch=epoch) | InstallSnapshotResponse(epoch=epoch):
            progress = recipient.raft.progress.get(message.sender)
            return message.term != term or progress is None or progress.epoch != epoch
        case RequestVoteResponse(vote_granted=True, pre_vote=False):
            return message.term != term or message.sender not in IDS
        case RequestVoteResponse():
            return True
        case RequestVote(pre_vote=pre_vote):
            return pre_vote or message.sender not in IDS
        case _:  # a message from a leader
            return message.term < term
