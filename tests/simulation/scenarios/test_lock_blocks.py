"""A block that ends during a failover or a short outage raises only if its lock was broken."""

from __future__ import annotations

import random

import pytest

from tests.simulation.scenarios.scenario import scripted
from tests.simulation.workloads.locks import Block, FencedResource, LockClient
from tests.simulation.workloads.process import Signal
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled


class OneBlock(LockClient):
    """Holds the lock until ``end`` is sent, and never tests ``lost``."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.end = Signal[bool](self)

    def _inject_fault(self):
        """Leave the faults to the test."""

    async def _hold(self, holding):
        block, released = Block(holding, None, None), Signal[bool](self)
        self.spawn(block._renew_until_lost(released.wait))
        await self.end.wait(3600)
        released.send(True)
        await self._leave(block, has_noticed=False)
        self.count("block over")
        await self.sleep_for(3600)


@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + scaled(40)))
def test_a_block_raises_exactly_if_its_lock_was_broken(seed):
    rng = random.Random(seed)
    ttl_ms = rng.choice((10_000, 15_000))
    with scripted(seed, lock_ttl_ms=ttl_ms) as scenario:
        cluster, leader = scenario.cluster, scenario.establish_leader("n1")
        resource = FencedResource(cluster.reference, scenario.plan)
        client = OneBlock(0, cluster, rng, scenario.plan, resource)
        client._start()
        scenario.until(lambda: client.token, within_ms=60_000)
        scenario.run_for(ttl_ms * 0.3 * rng.random())
        if is_broken := rng.random() < 0.3:
            client.break_lock()
            scenario.until(lambda: resource.key_of(client.token) is None)
        is_outage = rng.random() < 0.4
        failing = [*cluster.nodes.values()] if is_outage else [leader]
        fail = rng.choice(("crash", "pause"))
        for node in failing:
            getattr(node, fail)()
            if is_outage:  # The election that follows makes it longer.
                recover = node.start if fail == "crash" else node.resume
                cluster.later(ttl_ms * 0.2 * rng.random(), recover)
        scenario.run_for(ttl_ms * 0.3 * rng.random() ** 2)
        client.end.send(True)
        scenario.until(lambda: scenario.counts["block over"], within_ms=30_000)
        assert not scenario.counts["lock: doubt raised"]
        assert scenario.counts["lock: loss raised"] == is_broken
        client.power_off()


@pytest.mark.parametrize("ttl_ms", [15_000, 60_000])
def test_a_block_that_ends_in_an_outage_outlasts_it_as_the_lock_does(ttl_ms, monkeypatch):
    monkeypatch.setattr("tests.simulation.workloads.locks.CALL_TIMEOUT_SECONDS", 5.0)
    with scripted(FIRST_SEED, lock_ttl_ms=ttl_ms) as scenario:
        cluster = scenario.cluster
        scenario.establish_leader("n1")
        resource = FencedResource(cluster.reference, scenario.plan)
        client = OneBlock(0, cluster, random.Random(FIRST_SEED), scenario.plan, resource)
        client._start()
        scenario.until(lambda: client.token, within_ms=60_000)
        for node in cluster.nodes.values():
            node.pause()
            cluster.later(ttl_ms * 0.4, node.resume)
        client.end.send(True)
        scenario.until(lambda: scenario.counts["block over"], within_ms=60_000)
        assert scenario.counts["lock: block ended"] == 1
        client.power_off()
