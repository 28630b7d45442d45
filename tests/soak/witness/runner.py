"""Runs rounds on pairs with one kind of witness until the fault schedule is done."""

from __future__ import annotations

import itertools
import random
import shutil
import time
from collections.abc import Iterator
from pathlib import Path
from statistics import median

from tests.soak.evidence import keep_evidence
from tests.soak.faults.catalog import Fault
from tests.soak.faults.schedule import FaultSchedule
from tests.soak.rounds import Round
from tests.soak.runner import ROUND_SECONDS, ROUNDS_PER_CLUSTER, Totals, summary_of
from tests.soak.witness.faults import applies, concurrent_lanes
from tests.soak.witness.pair import Pair
from tests.soak.witness.scenarios import SCENARIOS

LANE_SECONDS = (ROUND_SECONDS[0], *ROUND_SECONDS)  # the witness's lane comes first


def soak(name: str, directory: Path, kind: str, schedule: FaultSchedule, totals: Totals) -> None:
    """Run until the schedule is done or a round fails. Keep a failure's evidence on disk."""
    numbers = itertools.count(1)
    while not schedule.is_done():
        directory.mkdir()
        with Pair(directory, kind) as pair:
            scenarios = _shuffled_scenarios(pair, random.Random(name))
            for number in itertools.islice(numbers, ROUNDS_PER_CLUSTER):
                lanes = list(map(schedule.draw_faults, concurrent_lanes(pair), LANE_SECONDS))
                if number % 2:
                    lanes = [_take(scenarios, LANE_SECONDS[-1], schedule), lanes[-1]]
                finished = Round(pair, f"{name}/{number}", lanes)
                finished.run()
                totals.add(finished)
                print(summary_of(finished), flush=True)
                if finished.violations or finished.failures:
                    keep_evidence(finished, pair)
                    return
                if schedule.is_done():
                    break
            print(failover_summary(pair), flush=True)
        shutil.rmtree(directory)


def _shuffled_scenarios(pair: Pair, rng: random.Random) -> Iterator[Fault]:
    """Yield every scenario once, again and again."""
    possible = [fault for fault in SCENARIOS if applies(fault, pair)]
    while True:
        yield from rng.sample(possible, len(possible))


def _take(faults: Iterator[Fault], seconds: float, schedule: FaultSchedule) -> Iterator[Fault]:
    due = time.monotonic() + seconds
    while time.monotonic() < due and not schedule.is_done():
        yield next(faults)


def failover_summary(pair: Pair) -> str:
    """Return the times from each kind of single failure to the next acknowledged write."""
    lines = [
        f"{len(times):6} {name}: writes after {median(times):.1f} s (at most {max(times):.1f} s)"
        for name, times in sorted(pair.failover_seconds.items())
    ]
    return "\n".join([*lines, f"{pair.double_failures:6} repeated, as the pair was just degraded"])
