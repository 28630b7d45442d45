"""Runs rounds on one cluster after another until the fault schedule is done."""

from __future__ import annotations

import shutil
import time
from collections import Counter
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from tests.soak.evidence import keep
from tests.soak.faults import possible_lanes
from tests.soak.hosts import Hosts
from tests.soak.rounds import Round

if TYPE_CHECKING:
    from pathlib import Path

    from tests.soak.agenda import Agenda

# Durations of the host, network and lock holder lanes. The last one continues after the others have
# healed, because locks change hands only while there is a leader.
ROUND_SECONDS = (30.0, 30.0, 50.0)
ROUNDS_OF_A_CLUSTER = 40  # then the cluster has grown large and is replaced


@dataclass
class Totals:
    """The totals of all rounds."""

    rounds: int = 0
    operations: int = 0
    by_etcd: int = 0  # operations through the etcd API
    by_asyncio: int = 0  # operations through the asyncio client
    acknowledged: int = 0
    turns: int = 0  # lock acquisitions
    refused: int = 0  # writes by holders that had unknowingly lost their lock
    violations: int = 0
    wrong: int = 0
    struck: Counter[str] = field(default_factory=Counter)  # by name
    kinds: Counter[str] = field(default_factory=Counter)

    def add(self, finished: Round) -> None:
        """Add a finished round."""
        self.rounds += 1
        self.operations += len(finished.history)
        self.by_etcd += finished.by_etcd
        self.by_asyncio += finished.by_asyncio
        self.acknowledged += finished.acknowledged
        self.turns += finished.turns
        self.refused += finished.refused
        self.violations += len(finished.violations)
        self.wrong += len(finished.wrong)
        self.struck.update(fault.name for fault in finished.struck)
        self.kinds.update(fault.kind.name for fault in finished.struck)


def soak(name: str, directory: Path, nodes: int, agenda: Agenda, totals: Totals) -> None:
    """Run until the schedule is done or a round fails. Keep a failure's evidence on disk."""
    number = 0
    while not agenda.is_done():
        directory.mkdir()
        with Hosts(directory, nodes) as hosts:
            for _ in range(ROUNDS_OF_A_CLUSTER):
                if agenda.is_done():
                    break
                number += 1
                lanes = [
                    agenda.deal(lane, seconds)
                    for lane, seconds in zip(possible_lanes(), ROUND_SECONDS, strict=True)
                ]
                finished = Round(hosts, f"{name}/{number}", lanes)
                finished.run()
                totals.add(finished)
                print(line_of(finished), flush=True)
                if finished.violations or finished.wrong:
                    keep(finished, hosts)
                    return
        shutil.rmtree(directory)


def line_of(finished: Round) -> str:
    """Summarize a round in one line."""
    kinds = Counter(fault.kind.name for fault in finished.struck)
    faults = ", ".join(f"{count} {kind}" for kind, count in sorted(kinds.items()))
    verdict = "ok"
    if finished.violations or finished.wrong:
        verdict = f"{len(finished.violations)} VIOLATIONS, {len(finished.wrong)} other failures"
    return (
        f"{time.strftime('%H:%M:%S')} {finished.name}: {finished.seconds:.0f} s, {faults}; "
        f"{len(finished.history)} operations, {finished.by_etcd} through the etcd API, "
        f"{finished.by_asyncio} through asyncio, "
        f"{finished.acknowledged} acknowledged writes, "
        f"{finished.connections} watches, {finished.turns} lock acquisitions, {verdict}"
    )
