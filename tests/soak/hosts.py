"""Nodes on hosts of their own, as far as one machine can pretend: address, disk and clock.

A disk of its own takes rights that not everybody has; without them a host has a mere directory, and
some faults cannot happen (:mod:`tests.soak.faults` says which, and why).
"""

from __future__ import annotations

import shutil
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING, Self

from tests.cluster.clocks import HostClock
from tests.cluster.network import Network
from tests.cluster.power import Disk, unavailable_reason
from tests.cluster.processes import Cluster, NodeProcess, eventually
from tests.cluster.shims import compile_shim
from tests.ports import free_ports
from tests.soak.holders import HOLDERS, Holders

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

# For what takes a second as a rule: a machine may be busy, but who needs so long is stuck.
PATIENCE_SECONDS = 120.0
DISK_MIB = 256
SHIMS = ("own_address", "fsync_faults", "clock_jumps")
FIRST_HOLDER = 101  # of the addresses; nodes begin at 1
FRONTS = (0, 1, 2)  # front processes of the first host, the second and so on; then from the front
FLAGS = (
    "--election-timeout", "500ms", "--heartbeat", "50ms",  # so that a round needs no long waits
    "--request-timeout", "2s",
    "--snapshot-entries", "300",  # so that there is one every other second
)  # fmt: skip


class Host(NodeProcess):
    """One node, and what is its host's."""

    receives_ctrl_c = False  # its round is to be ended first
    disk_mib = DISK_MIB

    def __init__(
        self,
        ports: tuple[int, int],
        directory: Path,
        peers: list[str],
        address: str,
        fronts: int,
        flags: tuple[str, ...] = FLAGS,
    ) -> None:
        # All have the same command line, whether they found the cluster or join it.
        flags = (*flags, "--bootstrap-expect", str(len(peers)), "--workers", str(fronts))
        super().__init__(directory.name, ports, directory, peers, *flags, host=address)
        self.fronts = fronts
        self.disk = None if unavailable_reason() else Disk(directory, self.disk_mib)
        self.clock = HostClock(directory.with_suffix(".clock"), 0)
        self._is_new = False  # on its disk, for all that was seen
        self._fsync_fault = directory.with_suffix(".fsync")

    def __str__(self) -> str:
        """Say how wrong its clock is: the times in its log are by that."""
        return f"{self.node_id} {self.clock.offset_seconds:+d} s"

    def start(self, **environment: str) -> None:
        """Start it on its host."""
        libraries = [self.directory.with_name(f"{name}.so") for name in SHIMS]
        host = {
            "LD_PRELOAD": ":".join(map(str, libraries)),
            "OWN_ADDRESS": self.host,
            "FSYNC_FAULT": str(self._fsync_fault),
            "CLOCK_OFF_BY": str(self.clock.path),
        }
        super().start(**host, **environment)

    def own_process(self) -> int:
        """The process id of the node itself, once it is there."""
        return eventually("it has come up", self._children, PATIENCE_SECONDS)[0]

    def front_processes(self) -> list[int]:
        """The process ids of all that take clients in for it, once they are there."""

        def all_there() -> list[int] | None:
            fronts = self._children()[1:]
            return fronts if len(fronts) == self.fronts else None

        return eventually("all front processes are there", all_there, PATIENCE_SECONDS)

    def kill(self) -> None:
        """Kill -9. Not who has ended by itself: that must not be overlooked."""
        assert not self.has_exited, f"{self.node_id} has ended by itself"
        super().kill()

    def cut_power(self) -> None:
        """Nothing reaches its disk any more, and then it is gone."""
        assert not self.has_exited, f"{self.node_id} has ended by itself"
        assert self.disk is not None
        self.disk.cut_power()
        super().kill()

    def restore_power(self) -> None:
        """Its disk has what was synced."""
        assert self.disk is not None
        self.disk.unmount()
        self.disk.mount()

    def wipe_disk(self) -> None:
        """Put a new one in."""
        self._is_new = True
        if self.disk is None:
            shutil.rmtree(self.directory)
        else:
            self.disk.wipe()

    def await_first_start(self) -> None:
        """Wait until it has made all that it needs on a new disk."""
        if self._is_new:
            eventually(f"{self.node_id} has been there", self.status, PATIENCE_SECONDS)
            self._is_new = False

    def await_end(self) -> None:
        """Wait until it ends by itself."""
        eventually(f"{self.node_id} ends", lambda: self.has_exited, PATIENCE_SECONDS)
        self.process = None

    @contextmanager
    def fsync_does(self, what: str) -> Iterator[None]:
        """Let its disk fail or be slow: see ``fsync_faults.c``."""
        self._fsync_fault.write_text(what)
        try:
            yield
        finally:
            self._fsync_fault.unlink()


class Hosts:
    """A whole cluster on such hosts, as a context; the test is skipped where there can be none."""

    def __init__(self, directory: Path, count: int = 3) -> None:
        self.directory = directory
        self.network = Network()
        self.cluster = Cluster(directory, 0)
        self.all: list[Host] = []
        addresses = [self.network.address(FIRST_HOLDER + number) for number in range(HOLDERS)]
        self.holders = Holders(directory, addresses, self.all)
        self._count = count
        self._resources = ExitStack()

    def __enter__(self) -> Self:
        """Make hosts and start nodes; they are a whole cluster then."""
        with ExitStack() as resources:
            resources.enter_context(self.network)
            for name in SHIMS:
                compile_shim(name, self.directory)
            port, http_port = free_ports(2)  # the same for all: their addresses differ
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
        return Host(ports, directory, peers, address, FRONTS[number % len(FRONTS)])

    def _start(self) -> None:
        self.cluster.start(PATIENCE_SECONDS)

    def kill_all(self) -> None:
        """Also those that ended by themselves: whoever looks for them has done so."""
        for host in self.all:
            if host.process is not None:
                NodeProcess.kill(host)
