"""Shrinking and reporting of failing runs."""

from __future__ import annotations

import random
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar
from xml.etree import ElementTree as ET

import pytest

from tests.simulation.__main__ import parse_arguments, reduction_of
from tests.simulation.faults.basic import LEADER, Crash, Fault, Pause
from tests.simulation.plan import Plan
from tests.simulation.report import explain
from tests.simulation.report.shrinking import Reduction, Shrinker, failure_of
from tests.simulation.report.svg import render_svg
from tests.simulation.report.text import render_text
from tests.simulation.report.timeline import timeline_of
from tests.simulation.scenarios.scenario import scripted
from tests.simulation.simulation import Simulation
from tests.simulation.world.cluster import Cluster
from tests.support.raft.invariants import require


@dataclass(frozen=True, slots=True)
class Powder(Fault):
    """A fault that has no effect alone."""

    name: ClassVar[str] = "powder"

    def inject(self, cluster: Cluster, rng: random.Random) -> None:
        """Do nothing."""


@dataclass(frozen=True, slots=True)
class Spark(Fault):
    """A fault that fails the run if ``Powder`` was injected before it."""

    name: ClassVar[str] = "spark"

    def inject(self, cluster: Cluster, rng: random.Random) -> None:  # noqa: ARG002 - uses no randomness
        require(not cluster.trace.counts["powder"], "explosion", cluster.agenda.now_ms)


@pytest.fixture
def plan() -> Plan:
    """Return a plan that fails because of two of its six faults."""
    faults = (
        Pause(300.0, LEADER, 200.0),
        Powder(500.0),
        Crash(700.0, "n2", 300.0),
        Crash(900.0, "n3", 300.0),
        Spark(1500.0),
        Pause(1600.0, LEADER, 200.0),
    )
    return Plan(3, clients=4, keys=3, drift=0.05, fault_phase_ms=2000.0, faults=faults)


@pytest.mark.system
def test_plan_shrinks_to_the_faults_that_cause_the_failure(plan: Plan) -> None:
    best = Shrinker(plan, "explosion").run()
    assert best.only == (1, 4)
    assert (best.clients, best.keys, best.steady) == (1, 1, True)
    failure = failure_of(Simulation(best.apply(plan)))
    assert failure is not None
    assert failure.claim == "explosion"


def test_shrinking_returns_a_failing_plan_when_its_budget_runs_out(plan: Plan) -> None:
    best = Shrinker(plan, "explosion", max_runs=2).run()
    assert failure_of(Simulation(best.apply(plan))) is not None


@pytest.mark.parametrize(
    "reduction",
    [Reduction(), Reduction(only=()), Reduction((3, 5), 1, 2, calm=True, fault_phase_ms=1200.0)],
)
def test_reduction_round_trips_through_command_line_options(reduction: Reduction) -> None:
    assert reduction_of(parse_arguments(str(reduction).split())) == reduction


@pytest.mark.system
def test_report_has_violation_faults_replay_command_and_diagram(
    plan: Plan, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(explain, "DIAGRAM_DIRECTORY", tmp_path)
    failure = failure_of(Simulation(plan))
    assert failure is not None
    report = explain.explain(plan, failure)
    assert "Violation: explosion" in report
    assert "at 500 ms: powder of any node" in report
    assert "python -m tests.simulation --seeds 3:4 --only 1,4" in report
    assert f"diagram: {tmp_path / 'seed-3.svg'}" in report


def test_diagram_shows_roles_losses_crashes_and_responses_but_no_heartbeats() -> None:
    with scripted() as scenario:
        leader = scenario.establish_leader("n1")
        scenario.connect("n1 n2")
        scenario.add_client().put_all(scenario, "n2", "hello")
        leader.crash()
        timeline = timeline_of(scenario, "that is why")
        text, drawing = render_text(timeline), render_svg(timeline, "title & more")
    assert "n1 leads in term 2" in text
    assert "●─────▶│─────✗│      append 4" in text
    assert "n1 crashes" in text
    assert "a0: k0 put hello → done @4" in text
    assert text.endswith("THAT IS WHY")
    assert "heartbeat" not in text
    texts = [element.text for element in ET.fromstring(drawing).iter() if element.text]  # noqa: S314 - our own
    assert {"title & more", "append 3", "has 3", "commits 3", "crashes", "that is why"} <= {*texts}
