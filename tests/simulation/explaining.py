"""A failing run explains itself: what was violated, how little it takes, and how it came to it."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from tests.simulation.diagram import render_text
from tests.simulation.drawing import render_svg
from tests.simulation.scene import timeline_of
from tests.simulation.shrinking import Reduction, Shrinker, failure_of
from tests.simulation.simulation import Simulation

if TYPE_CHECKING:
    from tests.simulation.plan import Plan
    from tests.simulation.simulation import SimulationFailed

DIAGRAM_DIRECTORY = Path(".cache/simulation")


def explain(plan: Plan, failure: SimulationFailed) -> str:
    """Make the plan smaller and tell its story."""
    reduction = Shrinker(plan, failure.claim).run()
    return report_run(plan, reduction)


def report_run(plan: Plan, reduction: Reduction) -> str:
    """Run what is left of a plan again, and tell what happens in it."""
    simulation = Simulation(reduction.apply(plan))
    failure = failure_of(simulation)
    return "\n".join(
        [
            f"{failure or 'it does not fail'}",
            "",
            *describe_plan(simulation.plan),
            f"replay: {replay_command(plan.seed, reduction)}",
            "",
            *render_diagrams(simulation, failure.claim if failure else ""),
        ]
    )


def render_diagrams(simulation: Simulation, claim: str) -> list[str]:
    """Show the last moments of a run as text, and say where the drawing of them is."""
    timeline = timeline_of(simulation, claim)
    DIAGRAM_DIRECTORY.mkdir(parents=True, exist_ok=True)
    file = DIAGRAM_DIRECTORY / f"seed-{simulation.plan.seed}.svg"
    file.write_text(
        render_svg(timeline, f"seed {simulation.plan.seed}: {claim or 'its end'}"), encoding="utf-8"
    )
    return [render_text(timeline), f"drawn in {file}"]


def replay_command(seed: int, reduction: Reduction | None = None) -> str:
    """Give the command that runs this again."""
    return f"python -m tests.simulation --seeds {seed}:{seed + 1} {reduction or ''}".rstrip()


def describe_plan(plan: Plan) -> list[str]:
    """Put a plan into words."""
    return [
        f"{plan.voters} voters, {plan.spares} spares; {plan.clients} clients, {plan.keys} keys",
        f"{plan.network}, {plan.distance_ms:g} ms more; clocks drift by {plan.drift:.0%}",
        f"trouble for {plan.fault_phase_ms:.0f} ms:",
        *(f"  {fault}" for fault in plan.faults),
    ]
