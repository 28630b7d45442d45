"""Injects Raft messages that a correct member must ignore into a whole simulated cluster.

A member trusts its leader and its voters, so some forged messages do change its state. But it must
ignore a response from another epoch, a leader of an old term, and a vote from a non-member. These
are injected into ``tests.raft.simulation`` along with its other faults. All its invariants must
hold, and the members must converge.
"""

from __future__ import annotations

from collections import deque
from contextlib import contextmanager
from typing import TYPE_CHECKING

from anchor.raft import (
    AppendEntriesResponse,
    InstallSnapshotResponse,
    InvalidMessage,
    Message,
    RequestVote,
    RequestVoteResponse,
)
from tests.fuzzing.choices import Choices
from tests.fuzzing.lies import Liar
from tests.fuzzing.target import Target
from tests.raft.invariants import Checker
from tests.raft.simulation import IDS, Simulation

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from pathlib import Path

    from tests.raft.server import Server

STRANGER = "stranger"
LIE_BYTES = 60


@contextmanager
def opened(_heard: Path | None = None) -> Iterator[Target]:
    """Yield the target. An input is just the simulation's seed."""
    yield Target(fuzz, [b"%d" % number for number in range(20)], bytes_max=8)


def fuzz(given: bytes) -> set[str]:
    """Run one simulation. No error is declared."""
    simulation = Slandered(int.from_bytes(given, "big"))
    simulation.run()
    return {what for what in simulation.seen if what.startswith("forged")}


class Remembered(Checker):
    """Records each member's recent messages, so that responses to them can be forged."""

    def __init__(self) -> None:
        self.said: dict[str, deque[Message]] = {}

    def before_send(self, server: Server, messages: Sequence[Message]) -> None:
        """Record the messages."""
        self.said.setdefault(server.id, deque(maxlen=8)).extend(messages)


class Slandered(Simulation):
    """A simulation that also injects forged messages."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self._remembered = Remembered()
        for server in self.servers:
            server.watchers = [*server.watchers, self._remembered]
        # The non-member's ID must exist in the network, but it never responds.
        self.cluster.add(STRANGER).crash()

    def _ask_for_something(self) -> None:
        super()._ask_for_something()
        server = self.rng.choice(self.servers)
        if self._awake(server):
            choices = Choices(self.rng.randbytes(LIE_BYTES))
            said = self._remembered.said.get(server.id, ())
            message = Liar(choices, server, list(said)).lie()
            if message.sender in self.cluster.servers and is_harmless(message, server):
                self._tell(server, message)

    def _tell(self, server: Server, message: Message) -> None:
        try:
            server.step(message)
        except InvalidMessage:
            self.seen[f"forged and rejected: {type(message).__name__}"] += 1
        else:
            self.seen[f"forged: {type(message).__name__}"] += 1


def is_harmless(message: Message, hearer: Server) -> bool:
    """Return whether the recipient must ignore the message, or can accept it safely."""
    term = hearer.raft.term
    match message:
        case AppendEntriesResponse(epoch=epoch) | InstallSnapshotResponse(epoch=epoch):
            progress = hearer.raft.progress.get(message.sender)
            return message.term != term or progress is None or progress.epoch != epoch
        case RequestVoteResponse(vote_granted=True, pre_vote=False):
            return message.term != term or message.sender not in IDS
        case RequestVoteResponse():
            return True
        case RequestVote(pre_vote=pre_vote):
            return pre_vote or message.sender not in IDS
        case _:  # a message from a leader
            return message.term < term
