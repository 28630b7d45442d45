"""Both goals of admission control, under random disks, failovers, costs and timeouts.

Each seed draws a node and its clients. They pass through a fault, a lasting overload and a calm.
The same run on a node that lets every request wait shows which clients waiting would have served.
"""

import random
from dataclasses import replace

import pytest

from tests.admission.model import Node, Sender
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled

ONSET_SECONDS, MEASURED_SECONDS = 3, 6


class Scenario:
    """The node and the clients that a seed draws."""

    def __init__(self, seed, *, has_admission):
        self.draw = draw = random.Random(seed)
        self.node = Node(draw.choice([500, 700, 1000]), draw.choice([0, 0.02, 0.1]), seed=seed)
        self.node.has_admission = has_admission
        self.patient = self.sender(draw.uniform(0.05, 0.35), [3, 5, 10, 30])
        self.hasty = self.sender(draw.uniform(0.05, 0.5), [0.2, 0.5, 1, 2])
        self.workers = replace(self.sender(0, [5, 10, 30]), repeats=True)
        self.senders = self.patient, self.hasty, self.workers
        self.bursts = []

    def sender(self, load, timeouts):
        """Draw a sender that needs this share of the capacity."""
        choice = self.draw.choice
        cost = choice([1, 1, 2, 3])
        rate = load * self.node.capacity / cost
        kind = {"states_timeout": choice([True, False]), "flows": choice([1, 1, 10]), "cost": cost}
        return Sender(choice("aab"), rate, choice(timeouts), **kind)

    def is_hidden(self, sender):
        """Return whether a sender's requests share a flow with far more frequent ones."""
        return not (sender.states_timeout or sender.repeats) and any(
            each.rate / each.flows > 5 * sender.rate / sender.flows
            for each in (self.hasty, *self.bursts)
            if each.name == sender.name and not each.states_timeout
        )

    def run_faults(self):
        node, draw = self.node, self.draw
        queue_seconds = draw.choice([0, 0, 0.5, 2])
        node.send(self.workers, round(queue_seconds * node.capacity / self.workers.cost))
        node.run(1, *self.senders)
        for fault in draw.choices(["disk", "pause", "election", "burst"], k=2):
            node.fsync = draw.uniform(0.1, 1) if fault == "disk" else 0
            node.is_leader_paused, node.has_leader = fault == "pause", fault != "election"
            burst = [self.sender(2, [0.2, 0.5, 1])] if fault == "burst" else []
            self.bursts += burst
            node.run(8 if fault == "disk" else draw.uniform(0.5, 3), *self.senders, *burst)
            node.fsync, node.is_leader_paused, node.has_leader = 0, False, True
            node.run(draw.uniform(0, 3), *self.senders)
        self.workers.repeats = False
        node.run(15)

    def run_overload(self):
        """Return the share of the capacity that serves clients in time, and a light client."""
        heavy = self.sender(self.draw.uniform(1.5, 4), [1, 2, 3])
        light = replace(self.sender(0.05, [1, 5]), name="light")
        self.node.fsync = self.draw.choice([0, 0, 0.05, 0.1]) * heavy.timeout
        light.timeout += 5 * self.node.fsync
        self.node.run(ONSET_SECONDS * heavy.timeout, heavy, light)
        if self.node.fsync:  # At the onset, a slow disk hides that too many requests have started.
            light.reset()
        before = heavy.served * heavy.cost + light.served * light.cost
        self.node.run(MEASURED_SECONDS, heavy, light)
        work = heavy.served * heavy.cost + light.served * light.cost - before
        return work / (MEASURED_SECONDS * self.node.capacity), light


@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + scaled(30)))
def test_a_node_serves_whom_waiting_would_serve_and_keeps_its_rate_under_overload(seed):
    actual, waiting = Scenario(seed, has_admission=True), Scenario(seed, has_admission=False)
    actual.run_faults()
    waiting.run_faults()
    for sender, reference in zip(actual.senders, waiting.senders, strict=True):
        # Fair turns give a large client less than it gets in the order of arrival.
        if 1.5 * reference.slowest + 0.5 < reference.timeout:
            assert sender.failed <= (0.1 * sender.served if actual.is_hidden(sender) else 0)
    assert actual.node.policy.is_at_rest
    share, light = actual.run_overload()
    assert share > (0.65 if actual.node.fsync else 0.9)  # the CPU is idle during some syncs
    assert light.failed == 0
