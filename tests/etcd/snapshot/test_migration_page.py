"""Runs the commands of the manual's migration page, from etcd to anchor and back.

Each host is a directory with its own loopback address. Only addresses, ports and etcd's data
directory differ from the page.
"""

import os
import re
import shlex
import subprocess
import textwrap
from contextlib import ExitStack
from pathlib import Path

import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import EtcdError
from tests.cluster.processes import ROOT, Cluster, command, running_cluster
from tests.etcd.servers import EtcdCluster, Stubs, program, running_etcd
from tests.ports import free_ports
from tests.waiting import eventually

pytestmark = pytest.mark.system

EVERYTHING = pb.RangeRequest(key=b"\0", range_end=b"\0")
LEASE = 7
HOSTS = {1: "127.0.0.11", 2: "127.0.0.12", 3: "127.0.0.13"}


def commands_under(heading, page="etcd.md"):
    text = (ROOT / "anchor/manual" / page).read_text()
    section = text.split(f"\n## {heading}\n")[1].split("\n#")[0]
    blocks = re.findall(r"```sh\n(.*?)\n *```", section, re.DOTALL)
    return textwrap.dedent("\n".join(blocks)).replace("\\\n", "").splitlines()


class Host:
    """Runs the page's commands in a directory that has ``./anchor.pyz``."""

    def __init__(self, directory, replacements, **variables):
        self.directory = directory
        self._replacements = replacements
        directory.mkdir()
        launcher = directory / "anchor.pyz"
        launcher.write_text(f'#!/bin/sh\nexec {shlex.join(command())} "$@"\n')
        launcher.chmod(0o755)
        path = f"{Path(program('etcdctl')).parent}:{os.environ['PATH']}"
        self._environment = os.environ | variables | {"PYTHONPATH": str(ROOT), "PATH": path}

    def _localize(self, line):
        for printed, actual in self._replacements.items():
            line = line.replace(printed, actual)
        return line

    def start_server(self, server, line):
        server.start_in_shell(self._localize(line), self._environment, self.directory)

    def start(self, line, **options):
        arguments = ["sh", "-c", f"exec {self._localize(line)}"]
        return subprocess.Popen(arguments, cwd=self.directory, env=self._environment, **options)

    def run(self, line):
        with self.start(line, stdout=subprocess.PIPE, text=True) as process:
            output, _ = process.communicate()
        print(line, output, sep="\n")
        assert process.returncode == 0
        return output

    def run_in_background(self, line, stack):
        process = stack.enter_context(self.start(line))
        stack.callback(process.kill)


def fill(etcd):
    etcd.call(pb.LeaseGrantRequest(ID=LEASE, TTL=900))
    for key, lease in [(b"config", 0), (b"config", 0), (b"worker", LEASE)]:
        etcd.call(pb.PutRequest(key=key, value=b"v", lease=lease))


def check_and_write(address, before):
    """Check that the server continues from ``before``, and return its keys after one more write."""
    with Stubs(address) as server:
        assert server.call(EVERYTHING).kvs == before.kvs
        lease = server.call(pb.LeaseTimeToLiveRequest(ID=LEASE, keys=True))
        assert (lease.grantedTTL, lease.keys) == (900, [b"worker"])
        with pytest.raises(EtcdError, match="compacted"):
            server.call(pb.RangeRequest(key=b"config", revision=before.header.revision))
        written = server.call(pb.PutRequest(key=b"config", value=b"new"))
        assert written.header.revision > before.header.revision
        return server.call(EVERYTHING)


def test_cluster_moves_from_etcd_to_anchor_and_back(tmp_path):
    save, info, restore = commands_under("Moving from etcd to anchor")
    (start,) = commands_under("Starting a cluster on three hosts", "deploy.md")
    save_back, restore_back, start_etcd = commands_under("Moving from anchor to etcd")
    peer_port, client_port = free_ports(2)

    with running_etcd(tmp_path / "old") as old:
        common = {"old:2379": old.address, "/var/lib/etcd": "etcd-data"}
        common |= {f"host{number}": address for number, address in HOSTS.items()}
        common |= dict.fromkeys([":7001", ":2380"], f":{peer_port}")
        common |= dict.fromkeys([":8001", ":2379"], f":{client_port}")
        hosts = []
        for number, address in HOSTS.items():
            own = {
                "--id node1": f"--id node{number}",
                "--name etcd1": f"--name etcd{number}",
                "--advertise host1": f"--advertise host{number}",
                "-urls https://host1": f"-urls https://host{number}",
                "-urls http://host1": f"-urls http://host{number}",
                "0.0.0.0": address,  # noqa: S104 - replaced, so that nothing listens there
            }
            ports = {"ANCHOR_PORT": str(peer_port), "ANCHOR_HTTP_PORT": str(client_port)}
            hosts.append(Host(tmp_path / f"host{number}", own | common, **ports))
        fill(old)
        keys = old.call(EVERYTHING)
        hosts[0].run(save)
        hosts[0].run(info)
        hosts[0].run(save)

    assert "Restored 2 keys" in hosts[0].run(restore)
    addresses = {"hosts": list(HOSTS.values()), "ports": [peer_port] * 3 + [client_port] * 3}
    with Cluster(tmp_path, 3, **addresses) as cluster:
        for host, node in zip(hosts, cluster.nodes, strict=True):
            host.start_server(node, start)
        cluster.wait_until_healthy()
        keys = check_and_write(f"{HOSTS[3]}:{client_port}", keys)
        hosts[0].run(save_back)
        for node in cluster.nodes:
            assert node.stop() == 0

    with EtcdCluster(tmp_path, 3, **addresses) as etcd:
        for host in hosts[1:]:
            (host.directory / "anchor.db").hardlink_to(hosts[0].directory / "anchor.db")
        for host in hosts:
            host.run(restore_back)
        for host, member in zip(hosts, etcd.nodes, strict=True):
            host.start_server(member, start_etcd)
        check_and_write(f"{HOSTS[3]}:{client_port}", keys)


def test_keys_are_copied_without_their_leases(tmp_path):
    mirror, save, load = commands_under("Copying keys into a running cluster")
    with running_etcd(tmp_path / "old") as old, running_cluster(tmp_path, 1) as cluster:
        address = f"127.0.0.1:{cluster.nodes[0].http_port}"
        host = Host(tmp_path / "host", {"old:2379": old.address, "new:8001": address})
        fill(old)
        with Stubs(address) as new:

            def is_copied():
                found = [(each.key, each.value, each.lease) for each in new.call(EVERYTHING).kvs]
                return found == [(b"config", b"v", 0), (b"worker", b"v", 0)]

            with ExitStack() as running:
                host.run_in_background(mirror, running)
                eventually("the keys are mirrored", is_copied)
            new.call(pb.DeleteRangeRequest(key=b"\0", range_end=b"\0"))
            host.run(save)
            host.run(load)
            assert is_copied()
