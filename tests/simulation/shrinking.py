"""Makes the plan of a failing run smaller, as long as it goes on failing in the same way.

What is taken away, a :class:`Reduction`, is at the same time what the command line has options for:
so whatever is found here can be run again.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from tests.simulation.network import RELIABLE
from tests.simulation.simulation import Simulation, SimulationFailed

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.simulation.plan import Plan

MAX_RUNS = 120


@dataclass(frozen=True, slots=True)
class Reduction:
    """What is left of a plan. None: as it was."""

    only: tuple[int, ...] | None = None  # the places of the faults that stay
    clients: int | None = None
    keys: int | None = None
    calm: bool = False
    steady: bool = False
    fault_phase_ms: float | None = None

    def apply(self, plan: Plan) -> Plan:
        """Give what is left of this one."""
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
        """Give the options of ``python -m tests.simulation`` that say the same."""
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


NO_REDUCTION = Reduction()  # nothing is taken away


class Shrinker:
    """Looks for the smallest run of a plan that denies the same ``claim``."""

    def __init__(self, plan: Plan, claim: str, max_runs: int = MAX_RUNS) -> None:
        self.best = NO_REDUCTION
        self._plan = plan
        self._claim = claim
        self._runs_left = max_runs

    def run(self) -> Reduction:
        """Take away all that is not needed, or what it gets to."""
        before = None
        while before != self.best:
            before = self.best
            self._remove_faults()
            for simpler in self._simplifications():
                self._try(simpler)
        return self.best

    def _try(self, reduction: Reduction) -> bool:
        """Whether it still fails like that; then go on from there."""
        if reduction == self.best or not self._runs_left:
            return False
        self._runs_left -= 1
        failure = failure_of(Simulation(reduction.apply(self._plan)))
        if failure is None or failure.claim != self._claim:
            return False
        self.best = reduction
        return True

    def _remove_faults(self) -> None:
        """Delta debugging: all of them, then halves, quarters, ..., then one by one."""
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
        """Things to try, each from what was found by then; what is smaller comes first."""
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
    """Run it; what went wrong, if anything did."""
    try:
        simulation.run()
    except SimulationFailed as failure:
        return failure
    return None
