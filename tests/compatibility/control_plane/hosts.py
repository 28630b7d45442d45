"""Simulates the three hosts of the manual's page, and runs that page's commands on them.

Each host has a directory that stands for ``/``, and two free ports on 127.0.0.1 that stand for
etcd's. anchor and etcd use the same ports and certificates, so one of them runs at a time.
"""

from __future__ import annotations

import os
import re
import shlex
import ssl
import subprocess
import textwrap
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.cluster.processes import ROOT, Cluster, NodeProcess, command
from tests.support.etcd import servers
from tests.support.etcd.kubeadm import create_certificates
from tests.support.ports import free_ports

PAGE = ROOT / "anchor/manual/kubernetes.md"

BUSY_MACHINE = {"ANCHOR_ELECTION_TIMEOUT": "2s", "ANCHOR_REQUEST_TIMEOUT": "30s"}


class Host(NodeProcess):
    """A control plane host. As a ``NodeProcess``, it is the anchor node on that host."""

    def __init__(self, root: Path, ports: tuple[int, int], hosts: list[Host]) -> None:
        super().__init__(root.name, ports, root / "var/lib/anchor", [])
        self.root, self.pki, self.log_path = root, root / "etc/kubernetes/pki", root / "anchor.log"
        self.settings: dict[str, str] = {}  # environment variables that override the configuration
        self._hosts = hosts
        create_certificates(self.pki, root.name, hosts[0].pki if hosts else None)
        self.tls_context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.tls_context.load_verify_locations(self.pki / "etcd/ca.crt")

    def block(self, name: str) -> str:
        """Return a marked code block of the page, with this host's paths and addresses."""
        pattern = rf"<!-- runbook: {name} -->\n *```\w+\n(.*?\n) *```"
        (text,) = re.findall(pattern, PAGE.read_text(), re.DOTALL)
        replacements = {"/etc/": f"{self.root}/etc/", "/var/": f"{self.root}/var/"}
        replacements |= {"2379": str(self.http_port), "2380": str(self.port)}
        replacements |= {"$NAME": self.node_id, "$IP": self.host}
        replacements |= {"anchor.pyz": shlex.join(command())}
        for number, host in enumerate(self._hosts, 1):
            replacements[f"10.0.0.{number}:2379"] = f"{host.host}:{host.http_port}"
            replacements[f"10.0.0.{number}:2380"] = host.address
        originals = "|".join(map(re.escape, replacements))
        text = re.sub(originals, lambda match: replacements[match[0]], textwrap.dedent(text))
        assert "10.0.0." not in text, text
        return text

    def run(self, name: str) -> None:
        """Run a marked code block of the page."""
        self._shell(self.block(name))

    def etcdctl(self, arguments: str) -> str:
        """Run etcdctl with the endpoint and credentials of the page, and return its output."""
        return self._shell(self.block("save").replace("snapshot save state.db", arguments))

    def _shell(self, script: str) -> str:
        path = f"{Path(servers.program('etcdctl')).parent}:{os.environ['PATH']}"
        result = subprocess.run(
            ["sh", "-ec", script],
            cwd=self.root,
            env=os.environ | {"PYTHONPATH": str(ROOT), "PATH": path},
            capture_output=True,
            text=True,
            check=False,
        )
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout

    def command_line(self) -> list[str]:
        """Return the page's command that starts anchor."""
        return shlex.split(self.block("start"))

    def start(self, **environment: str) -> None:
        """Start the anchor node, without waiting for it."""
        self.start_command(self.command_line(), self.settings | environment, ROOT)

    def etcd_member(self, cluster: servers.EtcdCluster) -> servers.EtcdProcess:
        """Return this host's member of etcd, configured as by kubeadm."""
        flags = ["--experimental-watch-progress-notify-interval=5s"]
        for prefix, name in (("", "server"), ("peer-", "peer")):
            flags += [
                f"--{prefix}cert-file={self.pki}/etcd/{name}.crt",
                f"--{prefix}key-file={self.pki}/etcd/{name}.key",
                f"--{prefix}trusted-ca-file={self.pki}/etcd/ca.crt",
                f"--{prefix}client-cert-auth=true",
            ]
        ports, directory = (self.port, self.http_port), self.root / "var/lib/etcd"
        member = servers.EtcdProcess(cluster, self.node_id, ports, directory, *flags)
        member.log_path, member.tls_context = self.root / "etcd.log", self.tls_context
        return member


class Hosts(Cluster):
    """Three hosts with kubeadm's certificates and anchor's configuration."""

    def __init__(self, directory: Path, **settings: str) -> None:
        self.nodes: list[Host] = []
        ports = free_ports(6)
        for number in range(3):
            pair = ports[number], ports[3 + number]
            self.nodes.append(Host(directory / f"cp{number + 1}", pair, self.nodes))
        self.first = self.nodes[0]
        for host in self.nodes:
            host.run("configure")
        self.first.run("admin")
        for host in self.nodes:
            host.settings = settings
            host.token = (self.first.root / "etc/anchor/admin/admin.token").read_text().strip()
        self.apiserver_flags = self.first.block("apiserver").splitlines()

    @contextmanager
    def running_anchor(self) -> Iterator[None]:
        """Run anchor on every host, with the users that the page creates."""
        with self:
            for host in self.nodes:
                host.start()
            self.first.run("users")
            self.wait_until_healthy()
            yield

    @contextmanager
    def running_etcd(self) -> Iterator[None]:
        """Run etcd on every host, configured as by kubeadm. It may not have a leader yet."""
        with servers.EtcdCluster(self.first.root, 0) as etcd:
            etcd.nodes = [host.etcd_member(etcd) for host in self.nodes]
            for member in etcd.nodes:
                member.start()
            yield
