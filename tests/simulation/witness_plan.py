"""The plans of ``python -m tests.simulation --witness``.

The witness matters only while half of the voters are missing. So every plan has a series of such
failures, which are long enough for a failover and often overlap with the next one. The other faults
wait for the states that follow: a swap in flight, a degraded leader, a restoration.
"""

from __future__ import annotations

import random
from dataclasses import replace
from typing import TYPE_CHECKING

from anchor.conventions.protocols import NEWEST_PROTOCOL
from tests.simulation.faults import basic, witness
from tests.simulation.faults.basic import ANY, FOLLOWER, LEADER, TRIGGERING
from tests.simulation.faults.triggers import Trigger
from tests.simulation.plan import FAULT_KINDS, generate_plan, with_duration, with_old_log
from tests.simulation.world.network import RELIABLE
from tests.simulation.world.witness import FIRST_LOCATION, WitnessConditions

if TYPE_CHECKING:
    from tests.simulation.faults.basic import Fault
    from tests.simulation.plan import FaultFactory, Plan

FAULT_PHASE_MS = 6000.0
ELECTION_TICKS = 10  # short, so that a run has many failovers
_FAILURES = (basic.Crash, witness.Kill, witness.Kill, basic.Partition, basic.Partition, basic.Pause)
_EXTRA_WORKLOADS = {"none": 67, "locks": 15, "ttl": 5, "etcd": 5, "watch": 6, "ticks": 2}  # percent
_TRIGGERS = (
    *[Trigger.SWAPPING, Trigger.DEGRADED] * 3,
    *[Trigger.RESTORING] * 2,
    Trigger.CANDIDATE,
    Trigger.ELECTED,
    Trigger.UNCOMMITTED,
)


def generate_witness_plan(seed: int) -> Plan:
    """Generate the plan for a seed: an ordinary one, with fewer clients and other faults."""
    rng, plan = random.Random(f"{seed} witness plan"), generate_plan(seed)
    voters = rng.choice((2, 2, 2, 2, 2, 4))
    kinds = [kind for kind in sorted(_KINDS) if rng.random() < _PROBABILITIES.get(kind, 0.1)]
    changes_members = not {"members", "join", "change while degraded"}.isdisjoint(kinds)
    faults = _draw_failures(rng, voters) + _draw_faults(rng, kinds or ["witness cut"])
    starts_with_witness = rng.random() < 0.9
    if not starts_with_witness:
        faults.append(witness.ChangeWitness(0.0, duration_ms=FAULT_PHASE_MS))
    extra = rng.choices(list(_EXTRA_WORKLOADS), list(_EXTRA_WORKLOADS.values()))[0]
    plan = replace(
        plan,
        voters=voters,
        spares=rng.choice((1, 1, 2)) if changes_members else 0,
        witness=_draw_conditions(rng) if rng.random() < 0.6 else WitnessConditions(),
        starts_with_witness=starts_with_witness,
        false_reports=0 if starts_with_witness else plan.false_reports,
        ends_with_failover=rng.random() < 0.2 and extra != "watch",  # a watcher must end connected
        faults=tuple(sorted(faults, key=lambda fault: fault.at_ms)),
        fault_phase_ms=FAULT_PHASE_MS,
        election_ticks=ELECTION_TICKS,
        protocol_version=NEWEST_PROTOCOL,
        network=plan.network if rng.random() < 0.6 else RELIABLE,
        distance_ms=rng.choice((0.0, 0.0, 0.0, 20.0)),
        clients=rng.choice((2, 3)),
        think_ms=rng.choice((150.0, 300.0, 500.0)),
        lease_read_ratio=0.5 if plan.drift < 0.1 else 0.0,
        lock_clients=2 * (extra == "locks"),
        lock_ttl_ms=1500,
        ttl_holders=int(extra == "ttl"),
        key_ttl_ms=1000,
        etcd_clients=int(extra == "etcd"),
        watchers=int(extra == "watch"),
        tick_clients=2 * (extra == "ticks"),
    )
    if rng.random() < 0.15:  # With the witness, one upgraded node of a pair can raise the protocol.
        return with_old_log(plan, (5, 6), rng.uniform(0, FAULT_PHASE_MS))
    return plan


def _draw_failures(rng: random.Random, voters: int) -> list[Fault]:
    """Draw failures that each take away half of the voters."""
    drawn: list[Fault] = []
    at_ms = rng.uniform(200, 600)
    while at_ms < FAULT_PHASE_MS - 800:
        target, duration_ms = rng.choice((LEADER, FOLLOWER)), rng.uniform(400, 1800)
        kind = rng.choice(_FAILURES)
        if kind is basic.Partition:
            drawn.append(basic.Partition(at_ms, target, duration_ms, voters // 2 - 1))
        else:
            drawn += [
                kind(at_ms + i, ANY if i else target, duration_ms) for i in range(voters // 2)
            ]
        at_ms += duration_ms + rng.uniform(-200, 600)
    return drawn


def _draw_faults(rng: random.Random, kinds: list[str]) -> list[Fault]:
    triggers = list(_TRIGGERS)
    if not {"members", "change while degraded", "witness change", "lost host"}.isdisjoint(kinds):
        triggers += [Trigger.CHANGING, Trigger.JOINT] * 2
    pause_ms = rng.choice((500.0, 1000.0, 1500.0))
    drawn: list[Fault] = []
    at_ms = 1000.0 * rng.random()
    while at_ms < FAULT_PHASE_MS:
        target = rng.choice((LEADER, FOLLOWER, ANY))
        fault = _KINDS[rng.choice(kinds)](rng, at_ms, target)
        if fault.trigger is Trigger.ANY and rng.random() < 0.6:
            target = rng.choice((target, TRIGGERING, TRIGGERING))
            fault = replace(fault, trigger=rng.choice(triggers), target=target)
        drawn.append(fault)
        at_ms += 2 * pause_ms * rng.random()
    return drawn


def _draw_conditions(rng: random.Random) -> WitnessConditions:
    latency_ms = rng.choice((1.0, 10.0, 50.0, 150.0, 400.0))
    probabilities = (0.3 * rng.random() * (rng.random() < 0.5) for _ in range(4))
    return WitnessConditions(latency_ms, *probabilities)


_PROBABILITIES = {
    "change while degraded": 0.3,
    "crash": 0.3,
    "lost host": 0.15,
    "lost record": 0.25,
    "partition": 0.2,
    "unreliable witness": 0.35,
    "witness change": 0.2,
    "witness cut": 0.45,
    "witness outage": 0.15,
}  # the default is 0.1
_KINDS: dict[str, FaultFactory] = {
    **FAULT_KINDS,
    "crash": with_duration(basic.Crash, 0, 800),
    "witness cut": lambda rng, at_ms, target: witness.WitnessCut(
        at_ms, target, rng.uniform(200, 3000), rng.random() < 0.5
    ),
    "witness outage": with_duration(witness.WitnessOutage, 200, 2000),
    "unreliable witness": lambda rng, at_ms, target: witness.UnreliableWitness(
        at_ms,
        target,
        rng.uniform(200, 2000),
        rng.choice(
            (_draw_conditions(rng), WitnessConditions(1500.0), WitnessConditions(late=1.0)),
        ),
    ),
    "lost record": lambda rng, at_ms, target: witness.LostRecord(
        at_ms, target, rng.uniform(300, 2000), rng.choice(list(witness.Loss)), rng.random() < 0.3
    ),
    "witness change": lambda rng, at_ms, target: witness.ChangeWitness(
        at_ms, target, 2000, rng.choice((FIRST_LOCATION, *[witness.OTHER_LOCATION] * 2, None))
    ),
    "change while degraded": lambda rng, at_ms, target: witness.ChangeWhileDegraded(
        at_ms,
        target,
        2000,
        *rng.choice(((0, True), (1, True), (1, True), (2, True), (1, False), (2, False))),
        trigger=Trigger.DEGRADED,
    ),
    "lost host": with_duration(witness.LostHost, 1000, 2500),
}
