"""Ticks under the faults of random plans."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

from tests.simulation.plan import generate_plan
from tests.simulation.simulation import Simulation


def test_no_time_is_claimed_twice_and_the_schedule_resumes_after_healing():
    counts = Counter()
    for seed in range(4):
        others = {"clients": 1, "etcd_clients": 0, "watchers": 0, "ttl_holders": 0}
        plan = replace(generate_plan(seed), tick_clients=3, lock_clients=0, **others)
        counts += Simulation(plan).run().counts
    assert counts["tick: claimed"] > 20
    assert counts["tick: outage"]
