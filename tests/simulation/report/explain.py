"""Reports a failing run: the violation, the minimal plan, and the events that led to it."""

from __future__ import annotations

from pathlib import Path

from tests.simulation.plan import Plan
from tests.simulation.report.shrinking import Reduction, Shrinker, failure_of
from tests.simulation.report.svg import render_svg
from tests.simulation.report.text import render_text
from tests.simulation.report.timeline import timeline_of
from tests.simulation.simulation import Simulation, SimulationFailed

DIAGRAM_DIRECTORY = Path(".cache/simulation")


def explain(plan: Plan, failure: SimulationFailed) -> str:
    """Shrink the plan and return the failure report."""
    reduction = Shrinker(plan, failure.claim).run()
    return report_run(plan, reduction)


def report_run(plan: Plan, reduction: Reduction) -> str:
    """Run the reduced plan and return its report."""
    simulation = Simulation(reduction.apply(plan))
    failure = failure_of(simulation)
    return "\n".join(
        [
            f"{failure or 'the run does not fail'}",
            "",
            *describe_plan(simulation.plan),
            f"replay: {replay_command(plan, reduction)}",
            "",
            *render_diagrams(simulation, failure.claim if failure else ""),
        ]
    )


def render_diagrams(simulation: Simulation, claim: str) -> list[str]:
    """Write the SVG diagram, and return the text diagram and the SVG's path."""
    timeline = timeline_of(simulation, claim)
    DIAGRAM_DIRECTORY.mkdir(parents=True, exist_ok=True)
    file = DIAGRAM_DIRECTORY / f"seed-{simulation.plan.seed}.svg"
    file.write_text(
        render_svg(timeline, f"seed {simulation.plan.seed}: {claim or 'end of run'}"),
        encoding="utf-8",
    )
    return [render_text(timeline), f"diagram: {file}"]


def replay_command(plan: Plan, reduction: Reduction | None = None) -> str:
    """Return the command that replays a run."""
    command = "python -m tests.simulation" + " --witness" * (plan.witness is not None)
    return f"{command} --seeds {plan.seed}:{plan.seed + 1} {reduction or ''}".rstrip()


def describe_plan(plan: Plan) -> list[str]:
    """Describe a plan in lines of text."""
    return [
        f"{plan.voters} voters, {plan.spares} spares; {plan.clients} clients, {plan.keys} keys",
        f"{plan.network}, {plan.distance_ms:g} ms extra latency; clocks drift by {plan.drift:.0%}",
        *([] if plan.witness is None else [str(plan.witness)]),
        f"faults for {plan.fault_phase_ms:.0f} ms:",
        *(f"  {fault}" for fault in plan.faults),
    ]
