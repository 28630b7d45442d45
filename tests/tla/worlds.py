"""Worlds of the simulation, and what the cores did there."""

from __future__ import annotations

from typing import TYPE_CHECKING
from unittest import mock

from tests.simulation import node as nodes
from tests.simulation.old_copies import DiskRollback
from tests.simulation.plan import generate_plan
from tests.simulation.simulation import Simulation, SimulationFailed
from tests.tla.lines import Lines, with_beginnings
from tests.tla.recording import RecordedCore, RecordedReplica

if TYPE_CHECKING:
    from tests.simulation.plan import Plan


def record(plan: Plan) -> Lines:
    """Let this world be, and write down what its cores do."""
    lines, failure = watch(plan)
    if failure is not None:
        raise failure
    return lines


def watch(plan: Plan) -> tuple[Lines, SimulationFailed | None]:
    """Do the same, also if the simulation itself finds something wrong and ends there."""
    lines = Lines()

    class Core(RecordedCore, nodes.ObservedRaft):
        journal = lines

    failure = None
    with mock.patch.multiple(nodes, WatchedCore=Core, Replica=RecordedReplica):
        try:
            Simulation(plan).run()
        except SimulationFailed as error:
            failure = error
    return with_beginnings(lines), failure


def is_within_the_rules(plan: Plan) -> bool:
    """Whether no disk is put back as it was before: Raft rests on disks that never forget."""
    return not any(isinstance(fault, DiskRollback) for fault in plan.faults)


def drawn(seeds: range) -> dict[int, Plan]:
    """Give the plans of these seeds that the rules speak of."""
    plans = {seed: generate_plan(seed) for seed in seeds}
    return {seed: plan for seed, plan in plans.items() if is_within_the_rules(plan)}
