"""When a round of writes begins: what waiting for those just answered gains, and what it may cost.

Clients are simulated on a clock of their own; a round takes two milliseconds.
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
    """Writes as they come, and the rounds that a ``GroupCommitPolicy`` makes of them."""

    def __init__(self) -> None:
        self.now = 0.0
        self.waiting: list[float] = []  # when each began to wait
        self.rounds: list[int] = []
        self.waited: list[float] = []  # each write, until its round began
        self._agenda: list[tuple[float, int, Callable[[], None]]] = []
        self._under_way = False
        self.asked_again_after = QUIET_SECONDS
        self._gathering = GroupCommitPolicy(self._ask_again, lambda: self.now)
        self.comes_back: Callable[[], None] = lambda: None

    def after(self, seconds: float, act: Callable[[], None]) -> None:
        """Do something later."""
        heapq.heappush(self._agenda, (self.now + seconds, len(self._agenda), act))

    def write(self) -> None:
        """One more write arrives."""
        self.waiting.append(self.now)
        self._ask()

    def run(self, seconds: float) -> None:
        """Let so much time pass."""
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
    """Have so many clients that write again as soon as they have their answers."""
    clients.comes_back = lambda: clients.after(pause_seconds, clients.write)
    for place in range(count):
        clients.after(place * ROUND_SECONDS / count, clients.write)


@pytest.mark.parametrize("count", [2, 3, 16, 64])
def test_clients_that_write_again_at_once_share_their_rounds(count: int) -> None:
    """Whenever they began, nearly all soon go together."""
    clients = Clients()
    loop(clients, count, 0.0002)
    clients.run(1)
    later = clients.rounds[5:]
    assert sum(later) / len(later) > 0.85 * count


def test_a_client_that_is_alone_never_waits() -> None:
    """However long it takes until it writes again."""
    for pause_seconds in (0, QUIET_SECONDS / 2, 2 * QUIET_SECONDS, 1):
        clients = Clients()
        loop(clients, 1, pause_seconds)
        clients.run(100 * (ROUND_SECONDS + pause_seconds))
        assert len(clients.rounds) > 90
        assert set(clients.waited) == {0}


def test_who_comes_long_after_a_large_round_does_not_wait() -> None:
    """Nobody is expected back any more."""
    clients = Clients()
    for _ in range(100):
        clients.write()
    clients.run(3 * ROUND_SECONDS)
    clients.write()
    assert clients.waited[-1] == 0


def test_waits_in_vain_are_few() -> None:
    """Clients that write once and go cost the others next to nothing."""
    clients = Clients()
    chance = random.Random(3)

    def next_one() -> None:
        clients.write()
        clients.after(chance.expovariate(1 / 0.0004), next_one)

    next_one()
    clients.run(20)
    mean = sum(clients.waited) / len(clients.waited)
    assert mean < 0.55 * ROUND_SECONDS  # half of it is for the round that is under way


def test_nobody_waits_longer_than_patience() -> None:
    """Also where newcomers never cease, and never are enough."""
    clients = Clients()
    for _ in range(1000):
        clients.write()
    for place in range(100):
        clients.after(ROUND_SECONDS + place * QUIET_SECONDS / 2, clients.write)
    clients.run(1)
    assert max(clients.waited[1000:]) <= 1.5 * ROUND_SECONDS + QUIET_SECONDS


def test_who_asks_too_soon_is_not_forgotten() -> None:
    """Reads and writes share an alarm, and it may ring for the others."""
    clients = Clients()
    clients.asked_again_after = 0.6 * QUIET_SECONDS
    for _ in range(10):
        clients.write()
    clients.run(2 * ROUND_SECONDS)  # one of them had a round alone, the others have shared one
    clients.write()
    clients.run(1)
    assert not clients.waiting
    assert clients.waited[-1] <= 1.5 * QUIET_SECONDS
