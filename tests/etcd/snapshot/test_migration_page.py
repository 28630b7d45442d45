"""Runs the commands of the manual's migration page, from etcd to anchor and back.

Each host is a directory with its own loopback address. Only addresses, ports and etcd's data
directory differ from the page.
"""

import json
import os
import re
import shlex
import shutil
import subprocess
import textwrap
from base64 import b64decode
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import EtcdError
from tests.support.cluster import forking
from tests.support.cluster.manual_setup import arguments_of
from tests.support.cluster.processes import ROOT, Cluster, command
from tests.support.cluster.secure import running_secure_cluster
from tests.support.docs.recipes import Recipes
from tests.support.etcd.servers import EtcdCluster, Stubs, program, running_etcd
from tests.support.ports import free_ports
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

EVERYTHING = pb.RangeRequest(key=b"\0", range_end=b"\0")
LEASE = 7
HOSTS = {1: "127.0.0.11", 2: "127.0.0.12", 3: "127.0.0.13"}
LOCALHOSTS = {1: "127.0.0.21", 2: "127.0.0.22", 3: "127.0.0.23"}
# One CA signs RSA keys with the usual three profiles of etcd's operators.
CREATE_CA = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ca -keyout ca-key.pem -out ca.pem"
ISSUE = r"""
issue() {
  printf 'extendedKeyUsage=%s\n%s\n' "$3" "$4" > extensions
  openssl req -newkey rsa:2048 -nodes -subj "/O=Example/CN=$2" -keyout $1-key.pem |
    openssl x509 -req -CA ../ca.pem -CAkey ../ca-key.pem -CAcreateserial -days 365 \
      -extfile extensions -out $1.pem
}
cp ../ca.pem .
issue server etcd serverAuth subjectAltName=IP:$ADDRESS
issue peer etcd serverAuth,clientAuth subjectAltName=IP:$ADDRESS
issue client billing clientAuth
"""
ANONYMOUS = "etcdctl --endpoints https://host1:8001 --cacert ca.pem"
# Only etcdctl gets these variables, because unusual ones prevent the forking of anchor.
TIMEOUTS = "ETCDCTL_DIAL_TIMEOUT=60s ETCDCTL_COMMAND_TIMEOUT=60s"
GUIDE = "anchor.pyz help etcd-tls"
REFERENCE = "reference-etcd.md"
START_ETCD = (  # with its usual flags, but listening for clients only on localhost
    "etcd --name etcd1 --data-dir /var/lib/etcd --listen-peer-urls https://0.0.0.0:2380 "
    "--peer-auto-tls --listen-client-urls http://localhost:2379 "
    "--advertise-client-urls http://host1:2379"
)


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
        etcdctl = directory / "etcdctl"
        etcdctl.write_text(f'#!/bin/sh\n{TIMEOUTS} exec {program("etcdctl")} "$@"\n')
        etcdctl.chmod(0o755)
        path = f"{directory}:{Path(program('etcdctl')).parent}:{os.environ['PATH']}"
        self._environment = os.environ | variables | {"PYTHONPATH": str(ROOT), "PATH": path}

    def _localize(self, line):
        for printed, actual in self._replacements.items():
            line = line.replace(printed, actual)
        return line

    def start_server(self, server, line):
        server.start_command(arguments_of(self._localize(line)), self._environment, self.directory)

    def start(self, line, **options):
        arguments = arguments_of(self._localize(line))
        return forking.Popen(arguments, cwd=self.directory, env=self._environment, **options)

    def run(self, line):
        with self.start(line, stdout=subprocess.PIPE, text=True) as process:
            output, _ = process.communicate()
        print(line, output, sep="\n")
        assert process.returncode == 0
        return output

    def run_script(self, *lines):
        return self.run(shlex.join(["sh", "-ec", "\n".join(lines)]))

    def error_of(self, line):
        return self.run_script(f"! {line} 2>&1")

    def run_in_background(self, line, stack):
        process = stack.enter_context(self.start(line))
        stack.callback(process.kill)


def create_hosts(directory, old, peer_port, client_port):
    common = {"old:2379": old.address, "/var/lib/etcd": "etcd-data"}
    common |= {f"host{number}": address for number, address in HOSTS.items()}
    common |= dict.fromkeys([":7001", ":2380"], f":{peer_port}")
    common |= dict.fromkeys([":8001", ":2379"], f":{client_port}")
    ports = {"ANCHOR_PORT": str(peer_port), "ANCHOR_HTTP_PORT": str(client_port)}
    hosts = []
    for number, address in HOSTS.items():
        own = {
            "--id node1": f"--id node{number}",
            "--secure node1": f"--secure node{number}",
            "--name etcd1": f"--name etcd{number}",
            "--advertise host1": f"--advertise host{number}",
            "-urls https://host1": f"-urls https://host{number}",
            "-urls http://host1": f"-urls http://host{number}",
            "localhost": LOCALHOSTS[number],
            "user add root": "user add root:pw",
            "0.0.0.0": address,  # noqa: S104 - replaced, so that nothing listens there
        }
        home = directory / f"host{number}"
        hosts.append(Host(home, own | common, XDG_CONFIG_HOME=str(home), **ports))
    return hosts


def create_certificates(hosts):
    """Create them on the first host, and give each host its own directory and the CA."""
    first, nodes = hosts[0], [f"--node node{number}=host{number}" for number in HOSTS]
    first.run(f"./anchor.pyz secure new ./secure {' '.join(nodes)}")
    for number, host in enumerate(hosts, 1):
        shutil.copytree(first.directory / f"secure/node{number}", host.directory / f"node{number}")
        shutil.copy(first.directory / "secure/ca.crt", host.directory)


def fill(etcd):
    etcd.call(pb.LeaseGrantRequest(ID=LEASE, TTL=900))
    for key, lease in [(b"config", 0), (b"config", 0), (b"worker", LEASE)]:
        etcd.call(pb.PutRequest(key=key, value=b"v", lease=lease))


def is_serving(address):
    with Stubs(address) as server, suppress(EtcdError):
        return bool(server.call(EVERYTHING).kvs)
    return False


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
    """Permissive mode lets the test's clients continue without TLS."""
    save, info, restore, start = commands_under("Moving from etcd to anchor")
    save_back, restore_back, *enable_auth = commands_under("Moving from anchor to etcd")
    peer_port, client_port = free_ports(2)

    with running_etcd(tmp_path / "old") as old:
        hosts = create_hosts(tmp_path, old, peer_port, client_port)
        fill(old)
        keys = old.call(EVERYTHING)
        hosts[0].run(save)
        hosts[0].run(info)
        hosts[0].run(save)

    assert "Restored 2 keys" in hosts[0].run(restore)
    create_certificates(hosts)
    addresses = {"hosts": list(HOSTS.values()), "ports": [peer_port] * 3 + [client_port] * 3}
    with Cluster(tmp_path, 3, **addresses) as cluster:
        for host, node in zip(hosts, cluster.nodes, strict=True):
            host.start_server(node, f"{start} --secure-mode permissive")
        cluster.wait_until_healthy()
        keys = check_and_write(f"{HOSTS[3]}:{client_port}", keys)
        hosts[0].run_script(save_back)
        for node in cluster.nodes:
            assert node.stop() == 0

    with EtcdCluster(tmp_path, 3, **addresses) as etcd:
        for host in hosts[1:]:
            (host.directory / "anchor.db").hardlink_to(hosts[0].directory / "anchor.db")
        for host in hosts:
            host.run(restore_back)
        for host, member in zip(hosts, etcd.nodes, strict=True):
            host.start_server(member, START_ETCD)
        local = f"{LOCALHOSTS[3]}:{client_port}"
        eventually("etcd serves", lambda: is_serving(local))
        with pytest.raises(ConnectionRefusedError):
            etcd.nodes[2].request("GET", "/health")
        check_and_write(local, keys)
        hosts[2].run_script(*enable_auth)
        etcd.nodes[2].stop()
        hosts[2].start_server(etcd.nodes[2], START_ETCD.replace("localhost", "host3"))
        eventually("etcd serves other hosts", etcd.nodes[2].status)
        read = "etcdctl --endpoints host3:2379 get config"
        assert "user name is empty" in hosts[0].error_of(read)
        assert hosts[0].run(f"{read} --user root:pw") == "config\nnew\n"


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    """A directory that has the certificates and keys of each host under its address."""
    directory = tmp_path_factory.mktemp("certificates")
    subprocess.run(CREATE_CA.split(), cwd=directory, check=True)
    for address in HOSTS.values():
        script = f"mkdir {address}; cd {address}; ADDRESS={address}; {ISSUE}"
        subprocess.run(["sh", "-ec", script], cwd=directory, check=True)
    return directory


@contextmanager
def restored_with_certificates(directory, certificates):
    """Follow the move up to the restore, and yield the hosts and their nodes, not yet started."""
    save, _, restore, _ = commands_under("Moving from etcd to anchor")
    peer_port, client_port = free_ports(2)
    with running_etcd(directory / "old") as old:
        hosts = create_hosts(directory, old, peer_port, client_port)
        old.call(pb.LeaseGrantRequest(ID=LEASE, TTL=900))
        old.call(pb.PutRequest(key=b"app/rate", value=b"19", lease=LEASE))
        hosts[0].run(save)
    hosts[0].run(restore)
    for host, address in zip(hosts, HOSTS.values(), strict=True):
        shutil.copytree(certificates / address, host.directory, dirs_exist_ok=True)
    ports = [peer_port] * 3 + [client_port] * 3
    with Cluster(directory, 3, hosts=list(HOSTS.values()), ports=ports) as cluster:
        yield hosts, cluster.nodes


def test_errors_lead_to_the_steps_for_mutual_tls(tmp_path, certificates):
    create, start, *use = commands_under("Moving from etcd with TLS", REFERENCE)
    client = f"{ANONYMOUS} --cert client.pem --key client-key.pem"
    connection = "--endpoints host1:8001 --ca ca.pem --cert client.pem --key client-key.pem"
    with restored_with_certificates(tmp_path, certificates) as (hosts, nodes):
        first = hosts[0]
        as_in_etcd = start.replace("--secure ./admin", "").partition("--peer-cert-allowed")[0]
        assert GUIDE in first.error_of(as_in_etcd)
        for host, node in zip(hosts, nodes, strict=True):
            host.start_server(node, start)
        first.run(f"./anchor.pyz ready --wait 2m {connection}")
        assert GUIDE in first.error_of(f"{client} get app/rate")
        assert GUIDE in first.error_of(f"./anchor.pyz get app/rate {connection}")
        assert create in first.run(f"./{GUIDE}")

        first.run(create)
        assert first.run_script(*use).endswith("app/rate\n19\n")
        assert "TTL(900)" in first.run(f"{client} lease keep-alive --once {LEASE}")
        # Once there are users, errors have exactly etcd's texts.
        unknown = client.replace("client", "peer")
        for denied in (f"{client} get other", f"{unknown} get app/rate"):
            assert first.error_of(denied).endswith("Error: etcdserver: permission denied\n")
        assert "user name is empty" in first.error_of(f"{ANONYMOUS} get app/rate")


@pytest.mark.parametrize("keeps_certificates", [False, True])
def test_after_a_move_to_tls_a_client_needs_a_token(tmp_path, certificates, keeps_certificates):
    *_, start = commands_under("Moving from etcd to anchor")
    use = commands_under("Authenticating etcd clients")
    with restored_with_certificates(tmp_path, certificates) as (hosts, nodes):
        first = hosts[0]
        create_certificates(hosts)
        if keeps_certificates:
            (flags,) = re.findall(r"`(--cert-file [^`]*)`", first.run(f"./{GUIDE}"))
            start = f"{start} {' '.join(flags.split())}"
            assert GUIDE in first.error_of(start.replace("--secure node1", ""))
            shutil.copy(first.directory / "ca.pem", first.directory / "ca.crt")
        for host, node in zip(hosts, nodes, strict=True):
            host.start_server(node, start)
        administrator = (
            "export ANCHOR_ENDPOINTS=host1:8001 ANCHOR_CA=ca.crt",
            "export ANCHOR_TOKEN_FILE=secure/admin.token",
            "./anchor.pyz ready --wait 2m",
        )
        read = "\n".join(use).replace("app/x", "app/rate")
        assert first.run_script(*administrator, read).endswith("app/rate\n19\n")
        anonymous = ANONYMOUS.replace("ca.pem", "ca.crt")
        assert "user name is empty" in first.error_of(f"{anonymous} get app/rate")


def test_in_permissive_mode_plaintext_clients_keep_the_access_that_they_had(tmp_path):
    save, _, restore, start = commands_under("Moving from etcd to anchor")
    peer_port, client_port = free_ports(2)
    with running_etcd(tmp_path / "old") as old:
        first, *_ = hosts = create_hosts(tmp_path, old, peer_port, client_port)
        for line in "put k v", "user add root", "user grant-role root root", "auth enable":
            first.run(f"etcdctl --endpoints old:2379 {line}")
        first.run(f"{save} --user root:pw")
    first.run(restore)
    create_certificates(hosts)
    ports = [peer_port] * 3 + [client_port] * 3
    with Cluster(tmp_path, 3, hosts=list(HOSTS.values()), ports=ports) as cluster:
        for host, node in zip(hosts, cluster.nodes, strict=True):
            host.start_server(node, f"{start} --secure-mode permissive")
        first.run("./anchor.pyz ready --wait 2m --endpoints host1:8001")
        read = "etcdctl --endpoints http://host1:8001 get k"
        assert first.run(f"{read} --user root:pw") == "k\nv\n"
        assert "user name is empty" in first.error_of(read)


def test_keys_are_copied_without_their_leases(tmp_path):
    mirror, load = commands_under("Copying keys into a running cluster", REFERENCE)
    secure = create_pki(tmp_path / "secure", "node1")
    with running_etcd(tmp_path / "old") as old, running_secure_cluster(secure, 1) as cluster:
        (node,) = cluster.nodes
        addresses = {"old:2379": old.address, "host1:8001": f"127.0.0.1:{node.http_port}"}
        host = Host(tmp_path / "host", addresses, **Recipes([node], secure).variables)
        (host.directory / "secure").symlink_to(secure)
        fill(old)

        def is_copied():
            everything = json.dumps({"key": "AA==", "range_end": "AA=="})
            listed = json.loads(node.request("POST", "/v3/kv/range", everything)[2]).get("kvs", [])
            found = [(b64decode(each["key"]), b64decode(each["value"])) for each in listed]
            has_lease = any("lease" in each for each in listed)
            return found == [(b"config", b"v"), (b"worker", b"v")] and not has_lease

        with ExitStack() as running:
            host.run_in_background(shlex.join(["sh", "-c", f"exec {mirror}"]), running)
            eventually("the keys are mirrored", is_copied)
        for key in "config", "worker":
            assert node.request("DELETE", f"/kv/{key}")[0] == 200
        host.run("etcdctl --endpoints old:2379 snapshot save etcd.db")
        host.run(load)
        assert is_copied()
