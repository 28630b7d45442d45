"""Three nodes with default timeouts, large disks and a raised scheduling priority."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path
from typing import Any, NamedTuple

from anchor.storage.disk_space import LARGE_BYTES
from tests.soak.hosts import HANG_TIMEOUT_SECONDS, Host, Hosts
from tests.support.cluster.processes import command
from tests.support.cluster.secure import make_secure
from tests.support.priority import prioritize
from tests.support.waiting import eventually

HISTORY_BYTES = 128 << 20  # bounds the disk use
FLAGS = ("--history-bytes", f"{HISTORY_BYTES >> 20}MiB")


class Variant(NamedTuple):
    """How the nodes of a cluster are configured."""

    name: str
    tls: bool = False


VARIANTS = (Variant("plain"), Variant("TLS", tls=True))


class HeavyHost(Host):
    """A host whose node gets the CPU before the other programs on the machine."""

    # The larger memtables need LARGE_BYTES after the file system's overhead. The image is sparse.
    disk_mib = (LARGE_BYTES >> 20) + 1024

    def start(self, **environment: str) -> None:
        super().start(**environment)
        assert self.process is not None
        prioritize(self.process.pid)


class HeavyHosts(Hosts):
    """Entering the context prepares the hosts; :mod:`.bootstrap` starts the nodes."""

    def __init__(self, directory: Path, variant: Variant) -> None:
        super().__init__(directory)
        self.variant = variant
        self.credentials: list[Path] = []  # with TLS, the CA certificate and a token

    def _new_host(
        self, number: int, ports: tuple[int, int], peers: list[str], address: str
    ) -> Host:
        directory = self.directory / f"node{number + 1}"
        return HeavyHost(ports, directory, peers, address, FLAGS)

    def _start(self) -> None:
        if not self.variant.tls:
            return
        secure = self.directory / "secure"
        nodes = [f"--node={host.node_id}={host.host}" for host in self.all]
        subprocess.run(
            [*command(), "secure", "new", secure, *nodes],
            env=os.environ | {"XDG_CONFIG_HOME": str(self.directory)},  # not the user's own
            check=True,
            capture_output=True,
        )
        for host in self.all:
            make_secure(host, secure)
        self.credentials = [secure / "ca.crt", secure / "admin.token"]

    def settle(self) -> dict[str, Any]:
        """Wait until all nodes vote and have applied the same entries; return the leader's status.

        Raises AssertionError if a node has exited or the cluster does not recover.
        """

        def is_healthy() -> bool:
            for host in self.all:
                if host.has_exited:
                    last_lines = host.log_path.read_text(errors="replace")[-600:]
                    raise AssertionError(f"{host.node_id} has exited: {last_lines}")
            return self.cluster.is_healthy()

        eventually("all nodes follow one leader", is_healthy, HANG_TIMEOUT_SECONDS)
        self.cluster.wait_until_caught_up(HANG_TIMEOUT_SECONDS)
        return eventually("the leader responds", lambda: self.cluster.leader().status())

    def limit_open_files(self, count: int | None) -> None:
        """Restart the nodes with this ``ulimit -n``, or with None, without one of their own."""
        for host in self.all:
            host.stop()
            limit = "sh", "-c", f'ulimit -n {count} && exec "$@"', "sh"
            host.command_prefix = limit if count else ()
            host.start()
            self.settle()

    def starting_at(self, first: Host) -> list[Host]:
        """Return all hosts in the order in which a client of ``first`` fails over."""
        index = self.all.index(first)
        return self.all[index:] + self.all[:index]
