"""Runs one round after another, each on a new cluster, until the time is up."""

from __future__ import annotations

import itertools
import os
import random
import shutil
import signal
import threading
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.soak.evidence import keep_disks
from tests.soak.heavy.client import SOURCE
from tests.soak.heavy.cluster import VARIANTS, HeavyHosts, Variant
from tests.soak.heavy.dataset import Dataset
from tests.soak.heavy.monitor import Monitor
from tests.soak.heavy.mounts import isolate_mounts
from tests.soak.heavy.rounds import Round, Totals
from tests.support.cluster.loop_disk import unavailable_reason
from tests.support.programs.golang import build_program

AVERAGE_CORES = 0.5  # of the nodes and the clients together
MAX_PAUSE_SECONDS = 30.0


def main(directory: Path, seed: int, seconds: float, steps: Sequence[str]) -> int:
    """Run the profile; return 0 if there was no violation. A signal ends it after the step."""
    if (reason := unavailable_reason()) is not None:
        print(f"the heavy profile needs disks of its own: {reason}")
        return 1
    isolate_mounts()
    build_program(SOURCE)
    run = Run(directory, seconds, steps)
    for each in (signal.SIGINT, signal.SIGTERM):
        signal.signal(each, lambda *_: run.stopped.set())
    # The seed chooses the first variant, so that short runs cover all of them.
    for number in itertools.count():
        run.run_cluster(f"s{seed}c{number + 1}", VARIANTS[(seed + number) % len(VARIANTS)])
        if run.is_over():
            break
    for name, count in sorted(run.totals.faults.items()):
        print(f"{count:6} {name}")
    minutes = (time.monotonic() - run.began) / 60
    print(f"{minutes:.1f} minutes, {run.rounds} rounds, {run.cores():.2f} cores: {run.totals}")
    if run.totals.violations:
        print(f"see {directory}")
        return 1
    shutil.rmtree(directory)
    return 0


class Run:
    """The clusters of one run. ``steps.log`` in the directory has a line for every step."""

    def __init__(self, directory: Path, seconds: float, steps: Sequence[str]) -> None:
        self.totals = Totals()
        self.rounds = 0
        self.began = time.monotonic()
        self.stopped = threading.Event()
        self._directory = directory
        self._deadline = self.began + seconds
        self._steps = steps
        self._earlier_cpu_seconds = 0.0  # of the nodes of earlier clusters
        self._own_cpu_before = sum(os.times()[:4])
        self._has_kept_disks = False

    def is_over(self) -> bool:
        return self.stopped.is_set() or time.monotonic() >= self._deadline

    def cores(self) -> float:
        """Return the average CPU use so far. Call it between clusters."""
        return self._cpu_seconds() / (time.monotonic() - self.began)

    def run_cluster(self, name: str, variant: Variant) -> None:
        directory = self._directory / name
        directory.mkdir()
        with HeavyHosts(directory, variant) as hosts, Monitor(hosts.all) as monitor:
            current = Round(name, hosts, Dataset(scale=1.0), monitor)
            current.run(self._paced_steps(name, monitor))
            self._report(current, hosts)
            pauses = [pause.seconds for pause in monitor.machine.pauses()]
            longest_ms = 1000 * max(pauses, default=0.0)
            print(
                f"    the machine paused {len(pauses)} times, for up to {longest_ms:.0f} ms",
                flush=True,
            )
        self._earlier_cpu_seconds += monitor.cpu_seconds
        shutil.rmtree(directory)

    def _paced_steps(self, seed: str, monitor: Monitor) -> Iterator[str]:
        """Yield the steps in random order, after pauses that keep the load at AVERAGE_CORES."""
        for step in random.Random(seed).sample(self._steps, len(self._steps)):
            due = self.began + (self._cpu_seconds() + monitor.cpu_seconds) / AVERAGE_CORES
            self.stopped.wait(min(min(due, self._deadline) - time.monotonic(), MAX_PAUSE_SECONDS))
            if self.is_over():
                return
            yield step

    def _cpu_seconds(self) -> float:
        return sum(os.times()[:4]) - self._own_cpu_before + self._earlier_cpu_seconds

    def _report(self, finished: Round, hosts: HeavyHosts) -> None:
        self.rounds += 1
        self.totals.add(finished.totals, finished.name)
        print(
            f"{time.strftime('%H:%M:%S')} {finished.name} ({hosts.variant.name}): {finished.totals}"
        )
        with (self._directory / "steps.log").open("a") as log:
            log.writelines(f"{finished.name} {text}\n" for _, text in finished.timeline)
        if finished.totals.violations:
            evidence = self._directory / f"{finished.name}-evidence"
            finished.keep_evidence(evidence)
            if finished.is_broken and not self._has_kept_disks:  # once, since they take gigabytes
                self._has_kept_disks = True
                keep_disks(hosts, evidence)
            for violation in finished.totals.violations:
                print(f"    {violation[:500]}")
        print(end="", flush=True)
