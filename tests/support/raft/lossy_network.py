"""A network for simulations that randomly drops, delays, reorders and duplicates messages."""

from __future__ import annotations

import heapq
import random
from dataclasses import dataclass

from anchor.raft import InstallSnapshot, Message
from tests.support.raft.network import Network


@dataclass(frozen=True, slots=True)
class NetworkFaults:
    """Fault rates. Probabilities are per message, and delays are in steps."""

    loss: float = 0.0
    duplication: float = 0.0
    delay_steps_max: int = 0
    late: float = 0.0  # the probability of a much longer delay


NO_FAULTS = NetworkFaults()


class LossyNetwork(Network):
    """Assigns each message a delivery step, and delivers in that order."""

    def __init__(self, rng: random.Random) -> None:
        super().__init__()
        self.faults = NO_FAULTS
        self.step = 0
        self._rng = rng
        self._number = 0
        self._due: list[tuple[int, int, Message]] = []

    def _admit(self, message: Message) -> None:
        self.sent.clear()  # simulations do not inspect sent messages
        faults, rng = self.faults, self._rng
        if self.is_cut(message.sender, message.recipient) or rng.random() < faults.loss:
            self.lost.append(message)
            return
        self._schedule(message)
        if faults.duplication and rng.random() < faults.duplication:
            self._schedule(message)

    def _schedule(self, message: Message) -> None:
        faults, rng = self.faults, self._rng
        delay = rng.randint(0, faults.delay_steps_max)
        if faults.late and rng.random() < faults.late:
            delay += rng.randint(10, 100)
        self._number += 1
        heapq.heappush(self._due, (self.step + delay, self._number, message))

    def take_due(self) -> Message | None:
        """Return the next due message whose link is not cut, or None."""
        while self._due and self._due[0][0] <= self.step:
            message = heapq.heappop(self._due)[2]
            if not self.is_cut(message.sender, message.recipient):
                return message
            self.lost.append(message)
        return None

    def postpone(self, message: Message, steps: int) -> None:
        """Delay a message that its recipient could not receive yet."""
        self._number += 1
        heapq.heappush(self._due, (self.step + steps, self._number, message))

    def failed_transfers(self) -> list[InstallSnapshot]:
        """Return the snapshots lost since the last call, whose senders must be notified."""
        failed = [m for m in self.lost if isinstance(m, InstallSnapshot)]
        self.lost.clear()
        return failed
