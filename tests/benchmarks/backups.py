"""``python -m tests.benchmarks.backups``: the effect of a running backup on writes.

Three nodes with a million keys take writes, alternately with and without continuous backups. A
follower makes the backups first, then the leader. Needs wrk and a quiet machine. On a busy machine
only the nodes' CPU time per write, which excludes the backup process, is meaningful.
"""

from __future__ import annotations

import argparse
import os
import signal
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path
from statistics import median
from typing import TYPE_CHECKING, NamedTuple

from tests.benchmarks.harness.cases import Case
from tests.benchmarks.harness.measuring import measure
from tests.benchmarks.harness.stores import Anchor
from tests.benchmarks.harness.wrk import cpu_seconds
from tests.cluster.processes import children_of
from tests.waiting import eventually

if TYPE_CHECKING:
    from tests.cluster.processes import NodeProcess

WARM_SECONDS = 20


class Run(NamedTuple):
    """Write throughput, and the nodes' CPU time per write."""

    writes_per_second: float
    cpu_microseconds_per_write: float


class BackupCluster(Anchor):
    """A cluster in which ``node1`` makes backups whenever the backup directory exists."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self._backup_directory = directory / "backups"
        for node in self._cluster.nodes:
            flags = f"--backup-to={self._backup_directory}", "--backup-every=1s", "--backup-keep=1"
            node._flags += flags
        self._backup_node: NodeProcess = self._cluster.nodes[0]

    def transfer_leadership(self, *, by_backup_node: bool) -> None:
        """Transfer leadership to the node that makes the backups, or to another node."""
        wanted = self._cluster.nodes[0 if by_backup_node else 1]

        def leads() -> bool:
            leader = self._cluster.leader()
            if leader is not wanted:
                leader.request("POST", "/leader", b'{"id":"%b"}' % wanted.node_id.encode())
            return leader is wanted

        eventually(f"{wanted.node_id} leads", leads)

    def start_backups(self) -> None:
        """Enable backups and wait until one is being written."""
        self._backup_directory.mkdir()
        eventually("a backup is written", lambda: any(self._backup_directory.glob(".*.part")), 120)

    def stop_backups(self) -> None:
        """Disable backups and wait until none is running."""
        self._backup_directory.rename(self._backup_directory.with_name("away"))
        for file in self._backup_directory.with_name("away").iterdir():
            file.unlink()
        self._backup_directory.with_name("away").rmdir()
        for maker in self._backup_processes():  # do not wait for it to finish
            with suppress(ProcessLookupError):
                os.kill(maker, signal.SIGTERM)
        eventually("none is under way", lambda: not self._backup_processes())

    def settle(self) -> None:
        """Wait until the nodes have finished their background work."""

        def is_idle() -> bool:
            before = self._own_cpu_seconds()
            time.sleep(0.5)
            return self._own_cpu_seconds() - before < 0.1

        eventually("the nodes are done with what was written", is_idle, 120)

    def run(self, case: Case, seconds: int) -> Run:
        """Run the write load."""
        before = self._own_cpu_seconds()
        rate = measure(self, case, seconds).rate
        return Run(rate, 1e6 * (self._own_cpu_seconds() - before) / (rate * seconds))

    def _own_cpu_seconds(self) -> float:
        """Return the nodes' CPU time, excluding backup processes."""
        workers = [children_of(process)[0] for process in self.node_processes()]
        return sum(
            cpu_seconds(worker) - sum(map(cpu_seconds, children_of(worker))) for worker in workers
        )

    def _backup_processes(self) -> list[int]:
        """Return the PIDs of running backup processes."""
        assert self._backup_node.process is not None
        node, *_ = children_of(self._backup_node.process.pid)
        return children_of(node)


def main() -> int:
    """Print the rates with and without backups, and their ratio."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=5, help="per configuration")
    parser.add_argument("--seconds", type=int, default=10, help="per run")
    parser.add_argument("--keys", type=int, default=1_000_000)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        store = BackupCluster(Path(name))
        try:
            store.start()
            store.load(0, arguments.keys)
            case = Case("write", 64, keys=arguments.keys)
            measure(store, case, WARM_SECONDS)
            for by_backup_node in (False, True):
                store.transfer_leadership(by_backup_node=by_backup_node)
                compare(store, case, arguments, "the leader" if by_backup_node else "a follower")
        finally:
            store.stop()
    return 0


def compare(store: BackupCluster, case: Case, arguments: argparse.Namespace, maker: str) -> None:
    """Alternate runs with and without backups, and print the medians."""
    pairs = []
    for number in range(arguments.runs):
        runs = {}
        for with_backup in (True, False) if number % 2 else (False, True):
            store.settle()
            if with_backup:
                store.start_backups()
            runs[with_backup] = store.run(case, arguments.seconds)
            if with_backup:
                store.stop_backups()
        pairs.append((runs[False], runs[True]))
    print(f"{case}; without a backup, and while {maker} makes one:")
    for position, what in enumerate(Run._fields):
        values = [(without[position], during[position]) for without, during in pairs]
        first, second = (median(each) for each in zip(*values, strict=True))
        ratio = median(during / without for without, during in values)
        print(f"  {what}: {first:.0f} and {second:.0f}, ratio {ratio:.3f}", flush=True)


if __name__ == "__main__":
    sys.exit(main())
