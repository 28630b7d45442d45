"""Shrinks the plan of a failing run while it keeps failing with the same violation.

Every :class:`Reduction` corresponds to command-line options, so the result can be replayed.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace

from tests.simulation.plan import Plan
from tests.simulation.simulation import Simulation, SimulationFailed
from tests.simulation.world.network import RELIABLE

MAX_RUNS = 120


@dataclass(frozen=True, slots=True)
class Reduction:
    """Restrictions on a plan. None leaves a parameter unchanged."""

    only: tuple[int, ...] | None = None  # indexes of the faults to keep
    clients: int | None = None
    keys: int | None = None
    calm: bool = False
    steady: bool = False
    fault_phase_ms: float | None = None

    def apply(self, plan: Plan) -> Plan:
        """Return the reduced plan."""
        fault_phase_ms = plan.fault_phase_ms if self.fault_phase_ms is None else self.fault_phase_ms
        indexes = range(len(plan.faults)) if self.only is None else self.only
        faults = (plan.faults[index] for index in indexes)
        return replace(
            plan,
            faults=tuple(fault for fault in faults if fault.at_ms < fault_phase_ms),
            clients=plan.clients if self.clients is None else self.clients,
            keys=plan.keys if self.keys is None else self.keys,
            network=RELIABLE if self.calm else plan.network,
            drift=0.0 if self.steady else plan.drift,
            fault_phase_ms=fault_phase_ms,
        )

    def __str__(self) -> str:
        """Return the equivalent options of ``python -m tests.simulation``."""
        options = []
        if self.only is not None:
            options.append(f"--only {','.join(map(str, self.only)) or 'none'}")
        if self.clients is not None:
            options.append(f"--clients {self.clients}")
        if self.keys is not None:
            options.append(f"--keys {self.keys}")
        if self.fault_phase_ms is not None:
            options.append(f"--trouble-ms {self.fault_phase_ms:.0f}")
        options += ["--calm"] * self.calm + ["--steady"] * self.steady
        return " ".join(options)


NO_REDUCTION = Reduction()


class Shrinker:
    """Searches for the smallest reduction of a plan that violates the same ``claim``."""

    def __init__(self, plan: Plan, claim: str, max_runs: int = MAX_RUNS) -> None:
        self.best = NO_REDUCTION
        self._plan = plan
        self._claim = claim
        self._runs_left = max_runs

    def run(self) -> Reduction:
        """Shrink until nothing more can be removed or the run budget is spent."""
        before = None
        while before != self.best:
            before = self.best
            self._remove_faults()
            for simpler in self._simplifications():
                self._try(simpler)
        return self.best

    def _try(self, reduction: Reduction) -> bool:
        """Adopt the reduction and return True if it still fails in the same way."""
        if reduction == self.best or not self._runs_left:
            return False
        self._runs_left -= 1
        failure = failure_of(Simulation(reduction.apply(self._plan)))
        if failure is None or failure.claim != self._claim:
            return False
        self.best = reduction
        return True

    def _remove_faults(self) -> None:
        """Remove faults by delta debugging: all, then halves, quarters, and finally single ones."""
        indexes = self.best.only
        if indexes is None:
            indexes = tuple(range(len(self._plan.faults)))
        size = len(indexes)
        while size:
            start = 0
            while start < len(indexes):
                fewer = indexes[:start] + indexes[start + size :]
                if self._try(replace(self.best, only=fewer)):
                    indexes = fewer
                else:
                    start += size
            size //= 2

    def _simplifications(self) -> Iterator[Reduction]:
        """Yield simplifications of the current best reduction, smallest first."""
        yield replace(self.best, calm=True)
        yield replace(self.best, steady=True)
        for number in range(1, self._plan.clients):
            if number < self.best.apply(self._plan).clients:
                yield replace(self.best, clients=number)
        for number in range(1, self._plan.keys):
            if number < self.best.apply(self._plan).keys:
                yield replace(self.best, keys=number)
        fault_phase_ms = self.best.apply(self._plan).fault_phase_ms
        for fraction in (0.9, 0.75, 0.5, 0.25):
            yield replace(self.best, fault_phase_ms=float(round(fraction * fault_phase_ms)))


def failure_of(simulation: Simulation) -> SimulationFailed | None:
    """Run a simulation and return its failure, or None."""
    try:
        simulation.run()
    except SimulationFailed as failure:
        return failure
    return None
