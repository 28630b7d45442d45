"""The manual's remedies for a stolen host and a lost certificate, run as it prints them."""

import shutil
import socket
import ssl
from contextlib import closing

import pytest

from anchor.security.names import ANY_NODE, set_default_directory
from tests.support.cluster import forking
from tests.support.cluster.manual_setup import plain_arguments, shell_blocks, shell_environment
from tests.support.cluster.processes import RESPONSE_SECONDS
from tests.support.cluster.secure import running_secure_cluster, with_certificate
from tests.support.cluster.writers import Writers
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


class Administrator:
    """Works in ``./secure``, while the nodes have their copies in ``./hosts``."""

    def __init__(self, directory, cluster):
        self.secure, self.hosts = directory / "secure", directory / "hosts"
        self._environ = shell_environment(directory, cluster)
        shutil.copytree(self.hosts, self.secure)
        set_default_directory(self.secure, self._environ)

    def run(self, script):
        options = {"cwd": self.secure.parent, "env": self._environ, "text": True}
        arguments = plain_arguments(script) or ["sh", "-ec", script]
        done = forking.run(arguments, capture_output=True, check=False, **options)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def copy_to(self, node):
        shared = self.secure / "any-node"
        source = shared if shared.exists() else self.secure / node.node_id
        shutil.copytree(source, self.hosts / node.node_id, dirs_exist_ok=True)
        node.tls_context = ssl.create_default_context(cafile=self.secure / "ca.crt")

    def distribute(self, nodes):
        def loads(node):
            return node.log_path.read_text().count("loaded a new certificate")

        before = {node: loads(node) for node in nodes}
        for node in nodes:
            self.copy_to(node)
        eventually("the files are loaded", lambda: all(loads(n) > before[n] for n in nodes))


def wait_for_log(nodes, text):
    eventually(f"logged: {text}", lambda: all(text in n.log_path.read_text() for n in nodes))


def rotation_commands():
    """Return the three steps, and the review after a leak."""
    first, second, review = shell_blocks("reference-security", "Rotating the CA")
    return first, second, second.replace("--step 2", "--step 3"), review


def test_a_cluster_with_a_shared_certificate_serves_throughout_a_rotation(tmp_path):
    *steps, _ = rotation_commands()
    hosts = create_pki(tmp_path / "hosts", ANY_NODE, users=("reports",))
    for number in 1, 2, 3:
        shutil.copytree(hosts / "any-node", hosts / f"node{number}")
    with running_secure_cluster(hosts, 3) as cluster:
        admin, nodes = Administrator(tmp_path, cluster), cluster.nodes
        for node in nodes:
            shutil.rmtree(admin.secure / node.node_id)
        admin.run("./anchor.pyz user grant reports --read app/")
        trust = ssl.create_default_context(cafile=admin.secure / "ca.crt")
        with Writers(cluster, 3, "w", tls_context=trust, token=nodes[0].token) as writers:
            for step in steps:
                user = shutil.copytree(admin.secure / "user-reports", tmp_path / step[-1])
                admin.run(step)
                for node in nodes:
                    admin.distribute([node])
                    # New connections of a user who still has the files of the previous step
                    statuses = [with_certificate(n, user).request("GET", "/whoami") for n in nodes]
                    assert [status for status, *_ in statuses] == [200] * 3
                trust.load_verify_locations(admin.secure / "ca.crt")
        assert writers.acknowledged
        assert writers.errors == []

        for node in nodes:
            assert is_accepted(node.port, admin.secure / "any-node/node", trusting=admin.secure)
            assert not is_accepted(node.port, hosts / "any-node/node", trusting=admin.secure)
            old_user = hosts / "user-reports/client"
            assert not is_accepted(node.http_port, old_user, trusting=admin.secure)


def is_accepted(port, stem, trusting):
    """Return whether a port accepts the certificate. With TLS 1.2, the handshake shows that."""
    context = ssl.create_default_context(cafile=trusting / "ca.crt")
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    context.set_alpn_protocols(["h2"])
    context.load_cert_chain(stem.with_suffix(".crt"), stem.with_suffix(".key"))
    with socket.create_connection(("127.0.0.1", port), RESPONSE_SECONDS) as connection:
        try:
            context.wrap_socket(connection, server_hostname="localhost").close()
        except ssl.SSLError as error:
            if error.reason != "TLSV1_ALERT_UNKNOWN_CA":
                raise
            return False
    return True


def test_a_rotation_of_the_ca_excludes_a_stolen_host_and_nobody_else(tmp_path):
    *steps, review = rotation_commands()
    hosts = create_pki(tmp_path / "hosts", "node1", "node2", "node3", users=("reports",))
    with running_secure_cluster(hosts, 3) as cluster:
        admin, (*kept, stolen) = Administrator(tmp_path, cluster), cluster.nodes
        stolen.stop()
        admin.run("./anchor.pyz member remove node3; ./anchor.pyz user grant reports --read app/")
        for step in (*steps, "./anchor.pyz secure renew ./secure"):
            admin.run(step)
            admin.distribute(kept)
            assert "reports" in admin.run("./anchor.pyz user list")
            for node in kept:
                user = with_certificate(node, admin.secure / "user-reports")
                assert user.request("GET", "/whoami")[0] == 200
        for node in kept:
            node.stop()
            node.start()
            admin.run("./anchor.pyz ready --wait 1m")
        # A leader is still ready for a moment after it has lost its majority.
        eventually("both nodes commit", lambda: kept[0].request("PUT", "/kv/k")[0] == 200)

        # The old host trusts the new CA, so only the cluster's own check can exclude it.
        with (hosts / "node3/ca.crt").open("a") as trusted:
            trusted.write((admin.secure / "ca.crt").read_text())
        shutil.rmtree(stolen.directory)
        stolen.start()
        wait_for_log(kept, "is from an unknown CA")
        assert "node3" not in admin.run(review)
        audit_record = f"the node node3 at {stolen.address}: joined"
        assert audit_record not in cluster.logs()

        admin.run("rm -r secure/node3; ./anchor.pyz secure add ./secure --node node3=localhost")
        admin.copy_to(stolen)
        wait_for_log(kept, step := f"member add node3 {stolen.address}")
        admin.run(f"./anchor.pyz {step}")
        cluster.wait_until_healthy()
        wait_for_log(kept, audit_record)


def test_a_lost_certificate_stays_revoked_while_its_successors_work(tmp_path):
    (replace,) = shell_blocks("users", "Client certificates")
    hosts = create_pki(tmp_path / "hosts", "node1", users=("reports",))
    with running_secure_cluster(hosts, 1) as cluster:
        admin, (node,) = Administrator(tmp_path, cluster), cluster.nodes
        admin.run("./anchor.pyz user grant reports --read app/")
        lost = with_certificate(node, hosts / "user-reports")
        with (
            closing(lost.connection(RESPONSE_SECONDS)) as idle,
            closing(lost.connection(RESPONSE_SECONDS)) as watcher,
        ):
            watcher.request("GET", "/watch?prefix=app/")
            watch = watcher.getresponse()
            assert watch.status == 200
            assert node.request("PUT", "/kv/app/k", b"v")[0] == 200
            idle.request("GET", "/kv/app/k")
            assert idle.getresponse().read() == b"v"
            admin.run(replace)
            idle.request("GET", "/kv/app/k")
            assert idle.getresponse().status == 401
            assert b"revoked this certificate" in watch.read()
        added = with_certificate(node, admin.secure / "user-reports")
        admin.run("./anchor.pyz secure renew ./hosts")
        renewed = with_certificate(node, hosts / "user-reports")
        statuses = [each.request("GET", "/kv/app/k")[0] for each in (added, renewed, lost)]
        assert statuses == [200, 200, 401]
