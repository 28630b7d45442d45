"""The gains and costs of the group-commit policy.

The clients run on a simulated clock, and a round takes 2 ms.
"""

from __future__ import annotations

import heapq
import random
from typing import TYPE_CHECKING

import pytest

from anchor.node.batching.policy import QUIET_SECONDS, GroupCommitPolicy

if TYPE_CHECKING:
    from collections.abc import Callable

ROUND_SECONDS = 0.002


class Clients:
    """Simulates arriving writes and the rounds that a ``GroupCommitPolicy`` forms from them."""

    def __init__(self) -> None:
        self.now = 0.0
        self.waiting: list[float] = []  # the arrival time of each waiting write
        self.rounds: list[int] = []
        self.waited: list[float] = []  # each write's wait for its round to start
        self._agenda: list[tuple[float, int, Callable[[], None]]] = []
        self._under_way = False
        self.asked_again_after = QUIET_SECONDS
        self._gathering = GroupCommitPolicy(self._ask_again, lambda: self.now)
        self.comes_back: Callable[[], None] = lambda: None

    def after(self, seconds: float, act: Callable[[], None]) -> None:
        """Schedule an action."""
        heapq.heappush(self._agenda, (self.now + seconds, len(self._agenda), act))

    def write(self) -> None:
        """One more write arrives."""
        self.waiting.append(self.now)
        self._ask()

    def run(self, seconds: float) -> None:
        """Advance the simulated time."""
        until = self.now + seconds
        while self._agenda and self._agenda[0][0] <= until:
            self.now, _, act = heapq.heappop(self._agenda)
            act()
        self.now = until

    def _ask_again(self) -> None:
        self.after(self.asked_again_after, self._ask)

    def _ask(self) -> None:
        if self.waiting and not self._under_way and self._gathering.may_begin(len(self.waiting)):
            self._under_way = True
            self.rounds.append(len(self.waiting))
            self.waited += [self.now - since for since in self.waiting]
            answered = len(self.waiting)
            self.waiting.clear()
            self.after(ROUND_SECONDS, lambda: self._end(answered))

    def _end(self, answered: int) -> None:
        self._under_way = False
        self._gathering.round_ended(answered, len(self.waiting))
        for _ in range(answered):
            self.comes_back()
        self._ask()


def loop(clients: Clients, count: int, pause_seconds: float) -> None:
    """Start clients that write again after each response."""
    clients.comes_back = lambda: clients.after(pause_seconds, clients.write)
    for place in range(count):
        clients.after(place * ROUND_SECONDS / count, clients.write)


@pytest.mark.parametrize("count", [2, 3, 16, 64])
def test_clients_that_write_again_at_once_share_their_rounds(count: int) -> None:
    clients = Clients()
    loop(clients, count, 0.0002)
    clients.run(1)
    later = clients.rounds[5:]
    assert sum(later) / len(later) > 0.85 * count


def test_a_client_that_is_alone_never_waits() -> None:
    for pause_seconds in (0, QUIET_SECONDS / 2, 2 * QUIET_SECONDS, 1):
        clients = Clients()
        loop(clients, 1, pause_seconds)
        clients.run(100 * (ROUND_SECONDS + pause_seconds))
        assert len(clients.rounds) > 90
        assert set(clients.waited) == {0}


def test_who_comes_long_after_a_large_round_does_not_wait() -> None:
    clients = Clients()
    for _ in range(100):
        clients.write()
    clients.run(3 * ROUND_SECONDS)
    clients.write()
    assert clients.waited[-1] == 0


def test_waits_in_vain_are_few() -> None:
    """Clients that never return add almost no latency."""
    clients = Clients()
    chance = random.Random(3)

    def next_one() -> None:
        clients.write()
        clients.after(chance.expovariate(1 / 0.0004), next_one)

    next_one()
    clients.run(20)
    mean = sum(clients.waited) / len(clients.waited)
    assert mean < 0.55 * ROUND_SECONDS  # 0.5 is the wait for the round in flight


def test_nobody_waits_longer_than_patience() -> None:
    clients = Clients()
    for _ in range(1000):
        clients.write()
    for place in range(100):
        clients.after(ROUND_SECONDS + place * QUIET_SECONDS / 2, clients.write)
    clients.run(1)
    assert max(clients.waited[1000:]) <= 1.5 * ROUND_SECONDS + QUIET_SECONDS


def test_who_asks_too_soon_is_not_forgotten() -> None:
    """Reads and writes share a timer, which may fire for the other kind."""
    clients = Clients()
    clients.asked_again_after = 0.6 * QUIET_SECONDS
    for _ in range(10):
        clients.write()
    clients.run(2 * ROUND_SECONDS)  # one write had its own round, the others shared one
    clients.write()
    clients.run(1)
    assert not clients.waiting
    assert clients.waited[-1] <= 1.5 * QUIET_SECONDS
