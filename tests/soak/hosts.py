"""Runs each node on a simulated host with its own address, disk and clock.

A separate disk requires root. Without it, a host has a plain directory and the faults that need a
disk are skipped.
"""

from __future__ import annotations

import os
import shutil
import signal
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Self

from tests.soak.workloads.lock_holders import HOLDERS, Holders
from tests.support.cluster.clocks import HostClock
from tests.support.cluster.loop_disk import Disk, unavailable_reason
from tests.support.cluster.network import Network
from tests.support.cluster.processes import Cluster, NodeProcess
from tests.support.cluster.shims import compile_shim
from tests.support.ports import free_ports
from tests.support.waiting import eventually

# For steps that usually take a second. Even on a busy machine, only a hang takes this long.
HANG_TIMEOUT_SECONDS = 120.0
DISK_MIB = 256
SHIMS = ("own_address", "fsync_faults", "clock_jumps")
FIRST_HOLDER = 101  # address number; nodes start at 1
TIMEOUT_FLAGS = (
    "--election-timeout", "500ms", "--heartbeat", "50ms",  # short timeouts keep rounds short
    "--request-timeout", "2s",
)  # fmt: skip
FLAGS = (*TIMEOUT_FLAGS, "--snapshot-entries", "300")  # a snapshot about every two seconds


class Host(NodeProcess):
    """A node and its simulated host."""

    receives_ctrl_c = False  # the current round must finish first
    disk_mib = DISK_MIB
    shims = SHIMS

    def __init__(
        self,
        ports: tuple[int, int],
        directory: Path,
        peers: list[str],
        address: str,
        flags: tuple[str, ...] = FLAGS,
    ) -> None:
        # All nodes have the same flags, whether they bootstrap the cluster or join it.
        flags = (*flags, "--bootstrap-expect", str(len(peers)))
        super().__init__(directory.name, ports, directory, peers, *flags, host=address)
        self.disk = None if unavailable_reason() else Disk(directory, self.disk_mib)
        self.clock = HostClock(directory.with_suffix(".clock"), 0)
        self._is_new = False  # the disk was wiped, and the node has not been seen running since
        self._fsync_fault = directory.with_suffix(".fsync")

    def __str__(self) -> str:
        """Include the clock offset, which the timestamps in the node's log have too."""
        return f"{self.node_id} {self.clock.offset_seconds:+d} s"

    def start(self, **environment: str) -> None:
        """Start the node with the host's shims preloaded."""
        libraries = [self.directory.with_name(f"{name}.so") for name in self.shims]
        host = {
            "LD_PRELOAD": ":".join(map(str, libraries)),
            "OWN_ADDRESS": self.host,
            "FSYNC_FAULT": str(self._fsync_fault),
            "CLOCK_OFF_BY": str(self.clock.path),
        }
        super().start(**host, **environment)

    def main_process(self) -> int:
        """Wait for the node's main process and return its ID."""
        return eventually("the node has started", self._children, HANG_TIMEOUT_SECONDS)[0]

    def kill(self) -> None:
        """Kill the node. Fail if it has already exited, which must not go unnoticed."""
        assert not self.has_exited, f"{self.node_id} exited unexpectedly"
        super().kill()

    def cut_power(self) -> None:
        """Suspend the node, shut the disk down, and kill the node.

        An fsync that overlaps ext4's shutdown may report success for data that is lost. A host
        without power cannot act on that result, so the node must not either.
        """
        assert not self.has_exited, f"{self.node_id} exited unexpectedly"
        assert self.disk is not None
        main = self._children()
        _send(signal.SIGSTOP, main)
        self.disk.cut_power()
        super().kill()
        _send(signal.SIGKILL, main)  # one that was just forked does not die with its parent yet

    def restore_power(self) -> None:
        """Remount the disk, which now has only synced data."""
        assert self.disk is not None
        self.disk.unmount()
        self.disk.mount()

    def wipe_disk(self) -> None:
        """Replace the disk with an empty one."""
        self._is_new = True
        if self.disk is None:
            shutil.rmtree(self.directory)
        else:
            self.disk.wipe()

    def await_first_start(self) -> None:
        """Wait until the node has initialized a new disk."""
        if self._is_new:
            eventually(f"{self.node_id} has started", self.status, HANG_TIMEOUT_SECONDS)
            self._is_new = False

    def await_exit(self) -> None:
        """Wait for the node to exit on its own."""
        eventually(f"{self.node_id} exits", lambda: self.has_exited, HANG_TIMEOUT_SECONDS)
        self.process = None

    @contextmanager
    def fsync_fault(self, behaviour: str) -> Iterator[None]:
        """Set the behaviour of the node's syncs within the block; see ``fsync_faults.c``."""
        self._fsync_fault.write_text(behaviour)
        try:
            yield
        finally:
            self._fsync_fault.unlink()


class Hosts:
    """A cluster of hosts, as a context manager. Skips the test if the shims cannot be built."""

    def __init__(self, directory: Path, count: int = 3, flags: tuple[str, ...] = FLAGS) -> None:
        self.directory = directory
        self.network = Network()
        self.cluster = Cluster(directory, 0)
        self.all: list[Host] = []
        addresses = [self.network.address(FIRST_HOLDER + number) for number in range(HOLDERS)]
        self.holders = Holders(directory, addresses, self.all)
        self._count = count
        self._flags = flags
        self._resources = ExitStack()

    def __enter__(self) -> Self:
        """Create the hosts, start the nodes, and wait until the cluster is healthy."""
        with ExitStack() as resources:
            resources.enter_context(self.network)
            for name in SHIMS:
                compile_shim(name, self.directory)
            port, http_port = free_ports(2)  # the same for all nodes, whose addresses differ
            addresses = [self.network.address(number + 1) for number in range(self._count)]
            peers = [f"{address}:{port}" for address in addresses]
            for number, address in enumerate(addresses):
                host = self._new_host(number, (port, http_port), peers, address)
                if host.disk is not None:
                    resources.callback(host.disk.remove)
                self.all.append(host)
            self.cluster.nodes += self.all
            resources.callback(self.kill_all)
            resources.callback(self.holders.kill)
            self._start()
            self._resources = resources.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._resources.close()

    def _new_host(
        self, number: int, ports: tuple[int, int], peers: list[str], address: str
    ) -> Host:
        directory = self.directory / f"node{number + 1}"
        return Host(ports, directory, peers, address, self._flags)

    def _start(self) -> None:
        self.cluster.start(HANG_TIMEOUT_SECONDS)

    def kill_all(self) -> None:
        """Kill all nodes, without checking whether one has already exited."""
        for host in self.all:
            if host.process is not None:
                NodeProcess.kill(host)


def _send(number: signal.Signals, pids: list[int]) -> None:
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)
