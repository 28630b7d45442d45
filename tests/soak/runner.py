"""Runs rounds on one cluster after another until the fault schedule is done."""

from __future__ import annotations

import shutil
import time
from collections import Counter
from contextlib import nullcontext
from dataclasses import dataclass, field
from pathlib import Path

from tests.soak.checks.restores import RestoreCheck, archive_flags
from tests.soak.evidence import keep_evidence
from tests.soak.faults.catalog import possible_lanes
from tests.soak.faults.schedule import FaultSchedule
from tests.soak.hosts import FLAGS, Hosts
from tests.soak.rounds import Round

# Durations of the host, network and lock holder lanes. The last one continues after the others have
# healed, because locks change hands only while there is a leader.
ROUND_SECONDS = (30.0, 30.0, 50.0)
ROUNDS_PER_CLUSTER = 40  # then the cluster has grown large and is replaced


@dataclass
class Totals:
    """The totals of all rounds."""

    rounds: int = 0
    operations: int = 0
    etcd_operations: int = 0  # operations through the etcd API
    asyncio_operations: int = 0  # operations through the asyncio client
    acknowledged: int = 0
    acquisitions: int = 0  # lock acquisitions
    fenced_writes: int = 0  # writes by holders that had unknowingly lost their lock
    restores: int = 0  # points that were restored from an archive and compared
    violations: int = 0
    failures: int = 0
    injected: Counter[str] = field(default_factory=Counter)  # by name
    kinds: Counter[str] = field(default_factory=Counter)

    def add(self, finished: Round) -> None:
        """Add a finished round."""
        self.rounds += 1
        self.operations += len(finished.history)
        self.etcd_operations += finished.etcd_operations
        self.asyncio_operations += finished.asyncio_operations
        self.acknowledged += finished.acknowledged
        self.acquisitions += finished.acquisitions
        self.fenced_writes += finished.fenced_writes
        self.violations += len(finished.violations)
        self.failures += len(finished.failures)
        self.injected.update(fault.name for fault in finished.injected)
        self.kinds.update(fault.kind.name for fault in finished.injected)


def soak(
    name: str,
    directory: Path,
    nodes: int,
    schedule: FaultSchedule,
    totals: Totals,
    *,
    restore_points: int = 0,
) -> None:
    """Run until the schedule is done or a round fails. Keep a failure's evidence on disk.

    With ``restore_points``, each cluster has a continuous backup, which is checked at the end.
    """
    number = 0
    while not schedule.is_done():
        directory.mkdir()
        flags = (*FLAGS, *archive_flags(directory)) if restore_points else FLAGS
        with Hosts(directory, nodes, flags) as hosts:
            restores = RestoreCheck(hosts, restore_points, name) if restore_points else None
            for _ in range(ROUNDS_PER_CLUSTER):
                if schedule.is_done():
                    break
                number += 1
                lanes = [
                    schedule.draw_faults(lane, seconds)
                    for lane, seconds in zip(possible_lanes(), ROUND_SECONDS, strict=True)
                ]
                finished = Round(hosts, f"{name}/{number}", lanes)
                with restores.sampling() if restores else nullcontext():
                    finished.run()
                totals.add(finished)
                print(summary_of(finished), flush=True)
                if finished.violations or finished.failures:
                    keep_evidence(finished, hosts)
                    return
            if restores:
                totals.restores += len(restores.states)
                if failures := restores.failures():
                    print("\n".join(failures), flush=True)
                    totals.failures += len(failures)
                    return
        shutil.rmtree(directory)


def summary_of(finished: Round) -> str:
    """Summarize a round in one line."""
    kinds = Counter(fault.kind.name for fault in finished.injected)
    faults = ", ".join(f"{count} {kind}" for kind, count in sorted(kinds.items()))
    verdict = "ok"
    if finished.violations or finished.failures:
        verdict = f"{len(finished.violations)} VIOLATIONS, {len(finished.failures)} other failures"
    return (
        f"{time.strftime('%H:%M:%S')} {finished.name}: {finished.seconds:.0f} s, {faults}; "
        f"{len(finished.history)} operations, {finished.etcd_operations} through the etcd API, "
        f"{finished.asyncio_operations} through asyncio, "
        f"{finished.acknowledged} acknowledged writes, "
        f"{finished.connections} watches, {finished.acquisitions} lock acquisitions, {verdict}"
    )
