"""The results of a benchmark run: printed, as JSON, and compared with the goals."""

from __future__ import annotations

from statistics import median
from typing import Any

from tests.benchmarks.cases import APART_GOALS, ENCRYPTED_GOALS, ETCD_GOALS, GOALS, Case
from tests.benchmarks.measuring import Measured

OURS, ETCD, PLAIN = "anchor", "etcd", "plain"


def likely_medians(ratios: list[float]) -> tuple[float, float]:
    """Return a 95% confidence interval for the median of sorted ratios, by the sign test."""
    outside = max(0, int(len(ratios) / 2 - 0.98 * len(ratios) ** 0.5))
    return ratios[outside], ratios[-1 - outside]


class Report:
    """Collects results. ``theirs`` names the store that anchor is compared with."""

    def __init__(self, theirs: str = ETCD) -> None:
        self.theirs = theirs
        self.cases: dict[Case, dict[str, list[Measured]]] = {}
        self.moments: dict[str, dict[str, list[float]]] = {}

    def measured(self, case: Case, store: str, figures: Measured) -> None:
        """Record one run of a case."""
        self.cases.setdefault(case, {}).setdefault(store, []).append(figures)

    def add(self, what: str, store: str, figure: float) -> None:
        """Record a measurement that is not a request rate."""
        self.moments.setdefault(what, {}).setdefault(store, []).append(figure)

    def ratios(self, case: Case, figure: str = "rate") -> list[float]:
        """Return the sorted per-run ratios of anchor to the other store."""
        runs = self.cases.get(case, {})
        pairs = zip(runs.get(OURS, []), runs.get(self.theirs, []), strict=False)
        return sorted(getattr(a, figure) / getattr(b, figure) for a, b in pairs)

    def say_case(self, case: Case) -> None:
        """Print a case's medians and ratios."""
        print(case, flush=True)
        for store, runs in self.cases[case].items():
            rate, p50, p99, errors, cpu, sent, syncs = (
                median(filter(lambda each: each is not None, values)) if any(values) else 0.0
                for values in zip(*runs, strict=True)
            )
            print(
                f"  {store:7}{rate:8.0f}/s  p50 {p50:6.2f} ms  p99 {p99:6.2f} ms  for 1,000: "
                f"CPU {cpu:5.3f} s, {sent:5.0f} KiB, {syncs:4.0f} fsyncs"
                + (f"; {errors:.0f} errors" if errors else ""),
                flush=True,
            )
        for figure in ("rate", "p50_ms", "p99_ms", "cpu_seconds"):
            ratios = self.ratios(case, figure)
            if ratios:
                print(f"  {figure:11} {median(ratios):.3f} ({ratios[0]:.2f} to {ratios[-1]:.2f})")

    def say_moments(self) -> None:
        """Print the medians of the measurements that are not request rates."""
        for what, stores in self.moments.items():
            figures = [f"{store} {median(found):,.2f}" for store, found in stores.items()]
            ratio = ""
            if len(stores) == 2:
                ratio = f"  ratio {median(stores[OURS]) / median(stores[self.theirs]):.2f}"
            print(f"{what}: {', '.join(figures)}{ratio}", flush=True)

    def say_goals(self) -> None:
        """Print whether each measured goal is reached."""
        goals = {ETCD: GOALS + ETCD_GOALS + APART_GOALS, PLAIN: ENCRYPTED_GOALS}
        for case, figure, wanted in goals.get(self.theirs, ()):
            ratios = self.ratios(case, figure)
            if ratios:
                found = median(ratios)
                reached = found >= wanted if figure == "rate" else found <= wanted
                sign = "≥" if figure == "rate" else "≤"
                word = "reached" if reached else "MISSED"
                print(f"{word}: {figure} of {case}: {found:.2f}, to be {sign} {wanted:.3g}")

    def is_open(self, case: Case, percent: float) -> bool:
        """Return whether the confidence interval of the CPU time ratio contains the limit."""
        least, most = likely_medians(self.ratios(case, "cpu_seconds"))
        return least <= 1 + percent / 100 < most

    def dearer(self, percent: float) -> list[str]:
        """Describe the cases whose CPU time per request rose by more than ``percent``.

        Throughput is not used, because it depends on the machine's other load.
        """
        found = []
        for case in self.cases:
            ratios = self.ratios(case, "cpu_seconds")
            more, least, most = (
                100 * ratio - 100 for ratio in (median(ratios), *likely_medians(ratios))
            )
            if more > percent:
                likely = f"(likely {least:+.1f} to {most:+.1f} %)"
                found.append(f"{case}: {more:+.1f} % CPU time {likely}")
        return found

    def take_in(self, written: dict[str, Any]) -> None:
        """Add the results that another report's ``as_json`` returned."""
        for each in written["cases"]:
            for store, runs in each["runs"].items():
                for run in runs:
                    self.measured(Case(**each["case"]), store, Measured(**run))
        for what, stores in written["moments"].items():
            for store, figures in stores.items():
                for figure in figures:
                    self.add(what, store, figure)

    def as_json(self) -> dict[str, Any]:
        """Return all results, run by run."""
        return {
            "cases": [
                {
                    "case": case._asdict(),
                    "runs": {s: [r._asdict() for r in runs] for s, runs in each.items()},
                }
                for case, each in self.cases.items()
            ],
            "moments": self.moments,
        }
