"""Samples the peak RSS, the CPU time and the event-loop stalls of the nodes."""

from __future__ import annotations

import http.client
import os
import re
import threading
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Self

from tests.soak.heavy.checks import Memory
from tests.soak.heavy.pauses import PauseDetector
from tests.soak.hosts import Host
from tests.support.cluster.processes import children_of

SAMPLE_SECONDS = 1.0
SCRAPE_TIMEOUT_SECONDS = 2.0
STALL_GAUGE = re.compile(
    r'^anchor_event_loop_stall_max_seconds\{clock="(\w+)"\} (\S+)', re.MULTILINE
)


@dataclass
class Peaks:
    """The highest values of one node. ``stalls`` has seconds by clock, if the node exports them."""

    memory: Memory = field(default_factory=Memory)
    stalls: dict[str, float] = field(default_factory=dict)

    def add(self, other: Peaks) -> None:
        self.memory = max(self.memory, other.memory, key=lambda memory: memory.total)
        for clock, seconds in other.stalls.items():
            self.stalls[clock] = max(seconds, self.stalls.get(clock, 0.0))

    def __str__(self) -> str:
        stall = "not measured"
        if self.stalls:
            stall = (
                f"{self.stalls['cpu'] * 1000:.0f} ms CPU, {self.stalls['wall'] * 1000:.0f} ms wall"
            )
        return f"longest stall {stall}, peak RSS {self.memory}"


def stalls_in(metrics: str) -> dict[str, float]:
    """Return the stall gauge by clock; nothing for a version that lacks it."""
    return {clock: float(seconds) for clock, seconds in STALL_GAUGE.findall(metrics)}


def take_peak_rss(process_id: int) -> int:
    """Return the highest RSS of a process since the last call, in bytes."""
    status = Path(f"/proc/{process_id}/status").read_text()
    Path(f"/proc/{process_id}/clear_refs").write_text("5")  # resets VmHWM; see proc(5)
    match = re.search(r"VmHWM:\s*(\d+)", status)
    return 1024 * int(match[1]) if match else 0  # a zombie has none


def cpu_seconds_of(process_id: int) -> float:
    """Return the user and system time of a process."""
    fields = Path(f"/proc/{process_id}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


class Monitor:
    """Samples in a thread, as a context. The kernel and the nodes keep the peaks in between."""

    def __init__(self, hosts: Sequence[Host]) -> None:
        self._hosts = hosts
        self._peaks = {host.node_id: Peaks() for host in hosts}
        self._cpu_seconds: dict[int, float] = {}
        self._lock = threading.Lock()
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self) -> Self:
        self.machine = PauseDetector()
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopped.set()
        self._thread.join()
        self.machine.close()

    @property
    def cpu_seconds(self) -> float:
        """The CPU time of all node processes so far, including those that have exited."""
        return sum(self._cpu_seconds.copy().values())

    def take_peaks(self) -> dict[str, Peaks]:
        """Return the peaks of each node since the last call."""
        self._sample()
        with self._lock:
            peaks, self._peaks = self._peaks, {node: Peaks() for node in self._peaks}
        return peaks

    def _run(self) -> None:
        while not self._stopped.wait(SAMPLE_SECONDS):
            self._sample()

    def _sample(self) -> None:
        with self._lock:
            for host in self._hosts:
                with suppress(OSError, http.client.HTTPException):  # the node may be down
                    self._sample_processes(host)
                    self._sample_stalls(host)

    def _sample_processes(self, host: Host) -> None:
        parent = host.process
        if parent is None or not (children := children_of(parent.pid)):
            return
        main, *others = *children, parent.pid
        memory = Memory(take_peak_rss(main), sum(map(take_peak_rss, others)))
        self._peaks[host.node_id].add(Peaks(memory))
        self._cpu_seconds |= {each: cpu_seconds_of(each) for each in (main, *others)}

    def _sample_stalls(self, host: Host) -> None:
        status, _, body = host.request("GET", "/metrics", timeout=SCRAPE_TIMEOUT_SECONDS)
        if status == 200:
            self._peaks[host.node_id].add(Peaks(stalls=stalls_in(body.decode())))
