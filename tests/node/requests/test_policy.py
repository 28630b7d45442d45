"""The gains and costs of the group-commit policy.

The clients run on a simulated clock, and a round takes 2 ms.
"""

from __future__ import annotations

import heapq
import random
from collections.abc import Callable

import pytest

from anchor.node.requests.group_commit import QUIET_SECONDS, GroupCommitPolicy

ROUND_SECONDS = 0.002


class Clients:
    """Simulates arriving writes and the rounds that a ``GroupCommitPolicy`` forms from them."""

    def __init__(self) -> None:
        self.now = 0.0
        self.waiting: list[float] = []  # the arrival time of each waiting write
        self.rounds: list[int] = []
        self.waited: list[float] = []  # each write's wait for its round to start
        self._schedule: list[tuple[float, int, Callable[[], None]]] = []
        self._in_flight = False
        self.recheck_seconds = QUIET_SECONDS
        self._policy = GroupCommitPolicy(self._recheck, lambda: self.now)
        self.on_response: Callable[[], None] = lambda: None

    def after(self, seconds: float, action: Callable[[], None]) -> None:
        """Schedule an action."""
        heapq.heappush(self._schedule, (self.now + seconds, len(self._schedule), action))

    def write(self) -> None:
        """One more write arrives."""
        self.waiting.append(self.now)
        self._check()

    def run(self, seconds: float) -> None:
        """Advance the simulated time."""
        until = self.now + seconds
        while self._schedule and self._schedule[0][0] <= until:
            self.now, _, action = heapq.heappop(self._schedule)
            action()
        self.now = until

    def _recheck(self) -> None:
        self.after(self.recheck_seconds, self._check)

    def _check(self) -> None:
        if self.waiting and not self._in_flight and self._policy.may_begin(len(self.waiting)):
            self._in_flight = True
            self.rounds.append(len(self.waiting))
            self.waited += [self.now - since for since in self.waiting]
            completed = len(self.waiting)
            self.waiting.clear()
            self.after(ROUND_SECONDS, lambda: self._end(completed))

    def _end(self, completed: int) -> None:
        self._in_flight = False
        self._policy.round_ended(completed, len(self.waiting))
        for _ in range(completed):
            self.on_response()
        self._check()


def start_clients(clients: Clients, count: int, pause_seconds: float) -> None:
    """Start clients that write again after each response."""
    clients.on_response = lambda: clients.after(pause_seconds, clients.write)
    for number in range(count):
        clients.after(number * ROUND_SECONDS / count, clients.write)


@pytest.mark.parametrize("count", [2, 3, 16, 64])
def test_closed_loop_clients_converge_to_shared_rounds(count: int) -> None:
    clients = Clients()
    start_clients(clients, count, 0.0002)
    clients.run(1)
    later = clients.rounds[5:]
    assert sum(later) / len(later) > 0.85 * count


def test_a_single_client_never_waits() -> None:
    for pause_seconds in (0, QUIET_SECONDS / 2, 2 * QUIET_SECONDS, 1):
        clients = Clients()
        start_clients(clients, 1, pause_seconds)
        clients.run(100 * (ROUND_SECONDS + pause_seconds))
        assert len(clients.rounds) > 90
        assert set(clients.waited) == {0}


def test_a_write_long_after_a_large_round_does_not_wait() -> None:
    clients = Clients()
    for _ in range(100):
        clients.write()
    clients.run(3 * ROUND_SECONDS)
    clients.write()
    assert clients.waited[-1] == 0


def test_fruitless_waits_are_rare() -> None:
    """Clients that never return add almost no latency."""
    clients = Clients()
    rng = random.Random(3)

    def next_one() -> None:
        clients.write()
        clients.after(rng.expovariate(1 / 0.0004), next_one)

    next_one()
    clients.run(20)
    mean = sum(clients.waited) / len(clients.waited)
    assert mean < 0.55 * ROUND_SECONDS  # 0.5 is the wait for the round in flight


def test_the_wait_is_bounded_while_requests_trickle_in() -> None:
    clients = Clients()
    for _ in range(1000):
        clients.write()
    for number in range(100):
        clients.after(ROUND_SECONDS + number * QUIET_SECONDS / 2, clients.write)
    clients.run(1)
    assert max(clients.waited[1000:]) <= 1.5 * ROUND_SECONDS + QUIET_SECONDS


def test_an_early_recheck_schedules_another() -> None:
    """Reads and writes share a timer, which may fire for the other kind."""
    clients = Clients()
    clients.recheck_seconds = 0.6 * QUIET_SECONDS
    for _ in range(10):
        clients.write()
    clients.run(2 * ROUND_SECONDS)  # one write had its own round, the others shared one
    clients.write()
    clients.run(1)
    assert not clients.waiting
    assert clients.waited[-1] <= 1.5 * QUIET_SECONDS
