"""A cluster of anchor or etcd whose members and clients reach each other through a router.

Each member has a network namespace, and the clients share another. This process's namespace is the
router. Faults filter only the packets that it forwards, so a sender gets no local error, and this
process still reaches every member.
"""

from __future__ import annotations

import os
import ssl
import subprocess
from itertools import permutations
from pathlib import Path
from typing import NamedTuple

from tests.availability.cases import Case
from tests.benchmarks.comparison.results import ETCD
from tests.support.cluster.processes import ROOT, Cluster, ServerProcess, command
from tests.support.cluster.secure import make_secure
from tests.support.etcd.servers import EtcdCluster
from tests.support.kubernetes.network import BRIDGE, NAMESPACES, NODE_ADDRESS, Network
from tests.support.programs.proxies import haproxy_program

PEER_PORT, PORT_BEHIND_PROXY, CLIENT_PORT = 7001, 7002, 8001
HAPROXY = """
global
    maxconn 200
    nbthread 1
listen peers
    mode tcp
    timeout connect 5s
    timeout client 50s
    timeout server 50s
    bind {host}:{port}
    server node {address}
"""


class Store(NamedTuple):
    """``path`` is etcd's program, or the directory with a version of anchor."""

    name: str
    path: Path


def _entering(namespace: str) -> tuple[str, ...]:
    return "nsenter", f"--net={NAMESPACES / namespace}"


class Deployment:
    """Must be created in new network, mount and PID namespaces, whose end stops all processes."""

    def __init__(self, store: Store, case: Case, directory: Path) -> None:
        self.store, self.directory, self.is_etcd = store, directory, store.name == ETCD
        self.proxies: dict[ServerProcess, subprocess.Popen[bytes]] = {}
        # `secure new` links the certificates into the home directory.
        self._environment = os.environ | dict.fromkeys(("HOME", "XDG_CONFIG_HOME"), str(directory))
        names = [f"member{number}" for number in range(case.members)]
        _, *hosts = _attach_to_router(["clients", *names])
        has_proxies = "proxy" in case.setup
        ports = [PORT_BEHIND_PROXY if has_proxies else PEER_PORT] * len(hosts)
        places = {"hosts": hosts, "ports": ports + [CLIENT_PORT] * len(hosts)}
        if self.is_etcd:
            self.cluster = EtcdCluster(directory, len(hosts), etcd=store.path, **places)
        else:
            self.cluster = Cluster(directory, len(hosts), sources=store.path, **places)
        self.nodes = self.cluster.nodes
        data = directory / "data"  # in memory, so that clusters do not wait for each other's syncs
        subprocess.run(["mount", "--mkdir", "-t", "tmpfs", "tmpfs", data], check=True)
        for name, node in zip(names, self.nodes, strict=True):
            node.receives_ctrl_c = False  # Linux gives each session its own share of the CPU
            node.directory = data / name
            node.command_prefix = _entering(name)
            if has_proxies:
                self._advertise_proxy(node)
                self._start_proxy(node)
        if "tls" in case.setup:
            self._secure()

    def _advertise_proxy(self, node: ServerProcess) -> None:
        if self.is_etcd:
            node.advertised_port = PEER_PORT
        else:
            node._flags += (f"--advertise={node.host}:{PEER_PORT}",)
            node._peers = [f"{each.host}:{PEER_PORT}" for each in self.nodes if each is not node]

    def _start_proxy(self, node: ServerProcess) -> None:
        """Start HAProxy on a member's host, in front of its peer port."""
        program, libraries = haproxy_program()
        file = self.directory / f"{node.node_id}.cfg"
        file.write_text(HAPROXY.format(host=node.host, port=PEER_PORT, address=node.address))
        variables = map("=".join, libraries.items())
        arguments = [*node.command_prefix, "env", *variables, program, "-q", "-db", "-f", file]
        self.proxies[node] = subprocess.Popen(arguments)

    def _secure(self) -> None:
        secure = self.directory / "secure"
        nodes = [f"--node={node.node_id}={node.host}" for node in self.nodes]
        create = [*command(ROOT), "secure", "new", secure, *nodes]
        subprocess.run(create, cwd=ROOT, env=self._environment, capture_output=True, check=True)
        self._environment["ANCHOR_CA"] = self._environment["SSL_CERT_FILE"] = f"{secure}/ca.crt"
        self._environment["ANCHOR_TOKEN_FILE"] = f"{secure}/admin.token"
        for node in self.nodes:
            if self.is_etcd:
                own = secure / node.node_id / "node"
                node._flags += f"--cert-file={own}.crt", f"--key-file={own}.key", "--peer-auto-tls"
                node.tls_context = ssl.create_default_context(cafile=secure / "ca.crt")
            else:
                make_secure(node, secure)

    def endpoints(self, first: ServerProcess) -> str:
        """Return the URLs of all members, starting with this one."""
        return ",".join(node.url for node in sorted(self.nodes, key=lambda n: n is not first))

    def start_client(self, *arguments: str | Path) -> subprocess.Popen[str]:
        """Start a program on the clients' host, with credentials and this version's package."""
        with (self.directory / "clients.log").open("a") as log:
            return subprocess.Popen(
                [*_entering("clients"), *arguments],
                cwd=self.directory,
                env=self._environment | {"PYTHONPATH": str(self.store.path)},
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
                start_new_session=True,
            )

    def start_subcommand(
        self, first: ServerProcess, name: str, *rest: str
    ) -> subprocess.Popen[str]:
        """Start a subcommand that lists all members, starting with this one."""
        endpoints = f"--endpoints={self.endpoints(first)}"
        return self.start_client(*command(self.store.path), name, endpoints, *rest)


def _attach_to_router(namespaces: list[str]) -> list[str]:
    """Create the namespaces, and return their addresses."""
    network = Network()
    for device in "all", BRIDGE:
        Path(f"/proc/sys/net/ipv4/conf/{device}/send_redirects").write_text("0")
    hosts = {name: network.attach(name) for name in namespaces}
    for name, other in permutations(hosts, 2):
        route = "route", "add", hosts[other], "via", NODE_ADDRESS
        subprocess.run(["ip", "-n", name, *route], check=True)
    return list(hosts.values())
