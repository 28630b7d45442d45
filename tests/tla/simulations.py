"""Records traces of simulated clusters."""

from __future__ import annotations

from unittest import mock

from tests.simulation.faults.rollback import DiskRollback
from tests.simulation.plan import Plan, generate_plan
from tests.simulation.simulation import Simulation, SimulationFailed
from tests.simulation.witness_plan import generate_witness_plan
from tests.simulation.world import node as nodes
from tests.simulation.world.old_release import OldReplica
from tests.tla.recording import RecordedReplica
from tests.tla.traces import Trace, completed
from tests.tla.witness_recording import RecordedWitnessCore


class RecordedOldReplica(RecordedReplica, OldReplica):
    """The replica of an old release, whose steps are recorded too."""


def record(plan: Plan) -> Trace:
    """Run a simulation and return its trace. Raises if the simulation fails."""
    trace, failure = record_with_failure(plan)
    if failure is not None:
        raise failure
    return trace


def record_with_failure(plan: Plan) -> tuple[Trace, SimulationFailed | None]:
    """Run a simulation and return its trace together with its failure, if any."""
    trace = Trace()

    class Core(RecordedWitnessCore, nodes.ObservedRaft):
        journal = trace

    failure = None
    replicas = {"Replica": RecordedReplica, "OldReplica": RecordedOldReplica}
    with mock.patch.multiple(nodes, ObservedRaft=Core, **replicas):
        try:
            Simulation(plan).run()
        except SimulationFailed as error:
            failure = error
    return completed(trace), failure


def is_covered_by_specification(plan: Plan) -> bool:
    """Return whether the plan never rolls back a disk, which Raft does not tolerate."""
    return not any(isinstance(fault, DiskRollback) for fault in plan.faults)


def covered_plans(seeds: range, *, witness: bool = False) -> dict[int, Plan]:
    """Return the plans of those seeds that the specification covers."""
    generate = generate_witness_plan if witness else generate_plan
    plans = {seed: generate(seed) for seed in seeds}
    return {seed: plan for seed, plan in plans.items() if is_covered_by_specification(plan)}
