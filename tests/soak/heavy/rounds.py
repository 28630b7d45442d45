"""One round: steps one after another, while other clients record a history."""

from __future__ import annotations

import json
import random
import time
import traceback
from collections import Counter
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from tests.soak.evidence import keep_findings
from tests.soak.heavy.bootstrap import bootstrap
from tests.soak.heavy.bystanders import bystanders
from tests.soak.heavy.checks import Impact, check_elections, check_log, check_memory, check_stall
from tests.soak.heavy.client import HeavyClient
from tests.soak.heavy.cluster import HeavyHosts
from tests.soak.heavy.context import StepContext
from tests.soak.heavy.dataset import Dataset
from tests.soak.heavy.history import Recorders
from tests.soak.heavy.monitor import Monitor, Peaks
from tests.soak.heavy.steps import FILL, STEPS, Step
from tests.support.linearizability import Operation
from tests.support.linearizability.checker import Violation, check
from tests.support.stopwatch import Stopwatch


@dataclass
class Totals:
    """The results of a step, a round or a run. An operation is a put, a listed key or an event."""

    operations: int = 0
    bytes: int = 0
    elections: int = 0
    faults: Counter[str] = field(default_factory=Counter)
    peaks: Peaks = field(default_factory=Peaks)
    violations: list[str] = field(default_factory=list)

    def add(self, other: Totals, label: str) -> None:
        """Add the results of a part, and prefix its violations with its label."""
        self.operations += other.operations
        self.bytes += other.bytes
        self.elections += other.elections
        self.faults += other.faults
        self.peaks.add(other.peaks)
        self.violations += [f"{label}: {violation}" for violation in other.violations]

    def __str__(self) -> str:
        return (
            f"{self.operations} operations, {self.bytes / 1e6:.0f} MB, "
            f"{self.faults.total()} faults, {self.elections} elections, {self.peaks}, "
            f"{len(self.violations)} violations"
        )


class Round:
    """Collects all violations. It ends early only if the cluster cannot recover."""

    def __init__(self, name: str, hosts: HeavyHosts, dataset: Dataset, monitor: Monitor) -> None:
        self.name = name
        self.totals = Totals()
        self.is_broken = False
        self.timeline: list[tuple[float, str]] = []
        self._hosts = hosts
        self._dataset = dataset
        self._monitor = monitor
        self._rng = random.Random(name)
        self._term = 0
        self._stalls_seen: set[tuple[str, float]] = set()  # the gauge repeats each for 60 s
        self._history: list[Operation] = []
        self._anomalies: list[Violation] = []

    def run(self, steps: Iterable[str]) -> None:
        """Bootstrap and fill the cluster, and run the steps."""
        recorders = Recorders(self._hosts, self.name)
        try:
            self.totals.faults["kill at bootstrap"] += 1
            self.totals.violations += bootstrap(self._hosts.all)
            self._term = self._hosts.settle()["term"]
            self._run_step("fill", FILL)
            for name in steps:
                with self._open_files(STEPS[name].open_files):
                    self._run_step(name, STEPS[name])
            self._compact()
        except (AssertionError, OSError) as error:
            traceback.print_exc()
            self.is_broken = True
            self.totals.violations.append(f"the round was aborted: {error!r}")
        finally:
            self._history, invalid_responses = recorders.finish()
        self._anomalies = check(self._history)
        self.totals.operations += len(self._history)
        self.totals.violations += [f"linearizability: {each}" for each in self._anomalies]
        self.totals.violations += invalid_responses

    def keep_evidence(self, directory: Path) -> None:
        """Write the steps, the violations, the history and the logs into a new directory."""
        directory.mkdir()
        keep_findings(
            directory, self.timeline, self.totals.violations, self._history, self._anomalies
        )
        for host in self._hosts.all:
            (directory / host.log_path.name).write_bytes(host.log_path.read_bytes())

    @contextmanager
    def _open_files(self, count: int | None) -> Iterator[None]:
        """Limit the nodes' files within the block. The restarts' elections belong to no step."""
        if count:
            self._hosts.limit_open_files(count)
            self._term = self._hosts.settle()["term"]
        yield
        if count:
            self._hosts.limit_open_files(None)
            self._term = self._hosts.settle()["term"]

    def _run_step(self, name: str, step: Step) -> None:
        totals, began = Totals(), time.monotonic()
        log_sizes = {host: host.log_path.stat().st_size for host in self._hosts.all}
        try:
            impact = self._run_workload(name, step, totals)
            term = self._hosts.settle()["term"]
            totals.violations += check_elections(self._term, term, impact)
            totals.elections, self._term = term - self._term, term
        finally:
            all_peaks = self._monitor.take_peaks()
            for host, size in log_sizes.items():
                node, peaks = host.node_id, all_peaks[host.node_id]
                log = host.log_path.read_bytes()[size:].decode(errors="replace")
                totals.peaks.add(peaks)
                totals.violations += check_memory(node, peaks.memory)
                if (stall := (node, peaks.stalls.get("cpu", 0.0))) not in self._stalls_seen:
                    self._stalls_seen.add(stall)
                    totals.violations += check_stall(*stall, log, self._monitor.machine.pauses())
                totals.violations += check_log(node, log)
            self._record(f"{name} took {time.monotonic() - began:.1f} s: {totals}")
            self.totals.add(totals, name)

    def _run_workload(self, name: str, step: Step, totals: Totals) -> Impact:
        """Run the workload and the fault among bystanders; return what the fault explains."""
        hosts, rng, fault = self._hosts, self._rng, step.fault
        status = hosts.settle()
        leader = next(host for host in hosts.all if host.node_id == status["node_id"])
        victims = fault.victims.choose(hosts.all, leader, rng) if fault else []
        impact = fault.impact(victims) if fault else Impact()
        self._record(f"{name} begins; leader {leader.node_id}, victims {sorted(impact.victims)}")
        with HeavyClient(hosts) as client, Stopwatch() as stopwatch:
            context = StepContext(
                hosts=hosts,
                leader=leader,
                revision=status["revision"],
                impact=impact,
                client=client,
                dataset=self._dataset,
                stopwatch=stopwatch,
                rng=random.Random(rng.random()),
                violations=totals.violations,
            )
            with bystanders(context), ThreadPoolExecutor(1) as pool:
                workload = pool.submit(step.workload, context)
                try:
                    if fault:
                        totals.faults[name] += 1
                        fault.inject(victims, rng)
                finally:
                    context.fault_ended.set()
                workload.result()
        totals.operations, totals.bytes = client.operations, client.bytes
        return impact

    def _compact(self) -> None:
        body = json.dumps({"revision": self._hosts.settle()["revision"]}).encode()
        status, _, response = self._hosts.cluster.leader().request("POST", "/compact", body)
        if status not in {200, 410}:  # the node may have compacted as far automatically
            self.totals.violations.append(f"errors: compaction failed: {response!r}")

    def _record(self, text: str) -> None:
        self.timeline.append((time.monotonic(), f"{time.strftime('%H:%M:%S')} {text}"))
