"""Compares each node's readiness with what its leader can really do, under generated faults."""

from __future__ import annotations

import random
from collections import Counter, deque

import pytest

from anchor.raft import AppendEntries, Role
from tests.node.monitoring.fake_node import FakeNode
from tests.support.node.replicas import ELECTION_TICKS, IDS, TICK_MS, World, put
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled

SWEEP_TICKS = 200 // TICK_MS


class Story(World):
    """Three nodes on a network with latency, which a load balancer probes in each tick."""

    def __init__(self, seed: int) -> None:
        super().__init__()
        self.random = random.Random(seed)
        self.latency_ticks = self.random.choice([0, 1, 2])
        self.in_flight: deque = deque()
        self.ticks = 0
        self.is_lost = lambda _message: False
        self.nodes = {each: FakeNode(self, each) for each in IDS}
        self.committed_terms: set[int] = set()
        self.wrongly_ready: Counter[str] = Counter()  # in ticks
        self.alerts = dict.fromkeys(IDS, "")  # a character for each probe of ``commit``

    def _deliver(self) -> bool:
        while self.wire:
            self.in_flight.append((self.ticks + self.latency_ticks, self.wire.popleft()))
        is_busy = False
        while self.in_flight and self.in_flight[0][0] <= self.ticks:
            message, is_busy = self.in_flight.popleft()[1], True
            if not (self.cut & {message.sender, message.recipient} or self.is_lost(message)):
                self.nodes[message.recipient].stats.round_trips.received(message)
                self.replicas[message.recipient].receive(message)
        return is_busy

    def wait(self, timeouts: float) -> None:
        for _ in range(round(timeouts * ELECTION_TICKS)):
            self.ticks += 1
            self.tick()
            for raft in (each.raft for each in self.replicas.values()):
                self.committed_terms.add(raft.log.term(raft.commit_index))
            for member_id in self.nodes.keys() - self.cut:
                self._probe(member_id)

    def _probe(self, member_id: str) -> None:
        node = self.nodes[member_id]
        if self.ticks % SWEEP_TICKS == 0:
            node.stats.commit_stall.update(self.ticks * TICK_MS / 1000)
        failed = {name for name, _ in node.failed()} - {"caught_up"}  # That uses the real clock.
        self.alerts[member_id] += "!" if "commit" in failed else "."
        if not failed and node.raft.term not in self.committed_terms:
            self.wrongly_ready[member_id] += 1

    def begin_episode(self) -> None:
        self.is_lost, self.cut = lambda _message: False, set()
        self.wait(8)
        assert any(each.raft.role is Role.LEADER for each in self.replicas.values())
        assert all(each.endswith(".") for each in self.alerts.values()), "a repair is not seen"
        self.wrongly_ready.clear()
        self.alerts = dict.fromkeys(IDS, "")
        if self.random.random() < 0.5:
            put(self.leader(), b"k")
        self.wait(0.5)

    def transfer(self) -> None:
        raft = self.leader().raft
        raft.transfer_leadership(self.random.choice([each for each in IDS if each != raft.id]))

    def hang_leader(self) -> None:
        self.cut = {self.leader().raft.id}

    def step_down(self) -> None:
        self.leader().raft.step_down()

    def fail_over(self) -> None:
        self.random.choice([self.transfer, self.hang_leader, self.step_down])()

    def check_healthy_failovers(self) -> None:
        for _ in range(3):
            self.fail_over()
            self.wait(6)
            self.cut = set()
            self.wait(2)
        assert "!" not in "".join(self.alerts.values()), "a healthy failover looks like a stall"

    def check_leaders_that_cannot_commit(self) -> None:
        """Votes arrive, but entries do not. Without heartbeats, each leader soon steps down."""
        has_heartbeats = self.random.random() < 0.5
        self.is_lost = lambda message: (
            isinstance(message, AppendEntries) and bool(message.entries or not has_heartbeats)
        )
        self.step_down()
        self.wait(3)
        restarted = self.random.choice(IDS)
        self.nodes[restarted], self.wrongly_ready[restarted] = FakeNode(self, restarted), 0
        self.wait(15)
        assert not self.wrongly_ready[restarted], "a node is ready without any evidence"
        assert max(self.wrongly_ready.values(), default=0) <= ELECTION_TICKS + 2 * SWEEP_TICKS
        assert any(each.endswith("!" * 3 * ELECTION_TICKS) for each in self.alerts.values()), (
            "the elections interrupt the alert"
        )


def simulate(seed: int) -> None:
    story = Story(seed)
    checks = [story.check_healthy_failovers, story.check_leaders_that_cannot_commit]
    for check in story.random.sample(checks, 2):
        story.begin_episode()
        check()
    story.begin_episode()


@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + scaled(8)))
def test_readiness_follows_the_truth(seed: int) -> None:
    simulate(seed)
