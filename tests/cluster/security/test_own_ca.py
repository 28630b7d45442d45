"""Clusters with certificates from openssl and kubeadm, set up as the manual prints it."""

from __future__ import annotations

import itertools
import json
import re
import shlex
import shutil
import socket
import ssl
import subprocess
import threading
import tomllib
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from copy import copy

import pytest

from anchor.security import pki_directory
from tests.support.cluster.manual_setup import (
    arguments_of,
    shell_blocks,
    shell_environment,
    with_ports_of,
)
from tests.support.cluster.processes import RESPONSE_SECONDS, ROOT, Cluster
from tests.support.etcd.servers import program
from tests.support.security.ordinary import BOTH, CLIENT, Issued
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


@contextmanager
def logged(cluster):
    try:
        yield cluster
    finally:
        print(cluster.logs())
        cluster.kill_all()


def client_context(ca, certificate=None):
    context = ssl.create_default_context(cafile=ca)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    if certificate:
        context.load_cert_chain(certificate, certificate.with_suffix(".key"))
    return context


def completes_handshake(port, ca, certificate):
    context = client_context(ca, certificate)
    context.check_hostname = False
    context.maximum_version = ssl.TLSVersion.TLSv1_2  # 1.3 reports a rejection only afterwards
    try:
        with socket.create_connection(("127.0.0.1", port), RESPONSE_SECONDS) as plain:
            context.wrap_socket(plain).close()
    except ssl.SSLError, ConnectionError:
        return False
    return True


def wait_until_healthy(cluster, directory):
    for node in cluster.nodes:
        node.tls_context = client_context(directory / "trusted.crt")
        node.token = (directory / "admin/admin.token").read_text().strip()
    cluster.wait_until_healthy()


class Billing:
    """Writes through every node, each time on a new connection and with the current files."""

    def __init__(self, directory, cluster):
        self.certificate, self.writes = directory / "ca1/billing.crt", 0
        self._trusted, self._nodes = directory / "trusted.crt", cluster.nodes
        self._stop = threading.Event()

    def __enter__(self):
        self._pool = ThreadPoolExecutor(1)
        self._running = self._pool.submit(self._run)
        return self

    def __exit__(self, *_):
        self._stop.set()
        self._pool.shutdown()
        self._running.result()

    def wait_for_writes(self):
        wanted = self.writes + len(self._nodes) + 1
        eventually("each node took a write", lambda: self.writes >= wanted or self._running.done())

    def _run(self):
        for node in itertools.cycle(self._nodes):
            node.tls_context, node.token = client_context(self._trusted, self.certificate), ""
            status, _, body = node.request("PUT", "/kv/app/rate", b"20")
            assert status == 200, body
            self.writes += 1
            if self._stop.wait(0.05):
                return


@pytest.mark.skipif(not shutil.which("openssl"), reason="needs openssl")
def test_the_openssl_recipe_works_and_its_ca_is_rotated_without_downtime(tmp_path):
    create, start = shell_blocks("reference-security", "Creating certificates with openssl")
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    script = "sh examples/openssl_certificates.sh"
    cluster = Cluster(tmp_path / "data", 3)
    (tmp_path / "data").mkdir()
    environ = shell_environment(tmp_path, cluster) | {"ANCHOR_ELECTION_TIMEOUT": "3s"}
    old_ca, new_ca = tmp_path / "ca1/ca.crt", tmp_path / "ca2/ca.crt"
    old_user, new_user = tmp_path / "ca1/billing.crt", tmp_path / "ca2/billing.crt"

    def run(lines):
        command = ["sh", "-ec", lines]
        done = subprocess.run(command, cwd=tmp_path, env=environ, capture_output=True, check=False)
        assert done.returncode == 0, done.stderr

    def start_node(node):
        line = with_ports_of(cluster, start.replace("$N", node.node_id[-1]))
        node.start_command(arguments_of(f"{line} --http-port {node.http_port}"), environ, tmp_path)

    def wait_until_loaded(step, ca, user, *, is_accepted=True):
        def has_loaded(node):
            loads = node.log_path.read_text().count("loaded a new certificate")
            return loads >= step and all(
                completes_handshake(port, ca, user) == is_accepted
                for port in (node.port, node.http_port)
            )

        eventually(f"step {step} is loaded", lambda: all(map(has_loaded, cluster.nodes)))

    with logged(cluster):
        run(create)
        for node in cluster.nodes:
            start_node(node)
        wait_until_healthy(cluster, tmp_path)
        credentials = "--ca trusted.crt --token-file admin/admin.token"
        run(f"./anchor.pyz user grant billing --write app/ {credentials}")
        with Billing(tmp_path, cluster) as billing:
            billing.wait_for_writes()
            run(f"{script} trust-both")
            wait_until_loaded(1, old_ca, old_user)
            billing.wait_for_writes()
            run(f"{script} reissue")
            wait_until_loaded(2, new_ca, new_user)
            billing.wait_for_writes()
            billing.certificate = new_user
            billing.wait_for_writes()
            run(f"{script} trust-new")
            wait_until_loaded(3, new_ca, old_user, is_accepted=False)
            billing.wait_for_writes()
        assert "rejected the client certificate of" in cluster.nodes[1].log_path.read_text()
        wait_until_healthy(cluster, tmp_path)
        follower = next(node for node in cluster.nodes if node is not cluster.leader())
        follower.kill()  # so that the peers shake hands again
        start_node(follower)
        wait_until_healthy(cluster, tmp_path)
        assert follower.request("GET", "/kv/app/rate")[2] == b"20"


def test_kubeadms_certificates_work_with_the_flags_in_the_manual(tmp_path):
    """They have RSA keys, and a node's two certificates have the same name and purposes."""
    configuration = shell_blocks("kubernetes", "Replacing the etcd of a control plane")[0]
    settings = tomllib.loads(
        re.search(r"^secure = .*(?=^END)", configuration, re.MULTILINE | re.DOTALL)[0]
    )
    flags = " ".join(
        f"--{name}"
        if value is True
        else f"--{name} {','.join(value) if isinstance(value, list) else value}"
        for name, value in settings.items()
    )
    ca = Issued(tmp_path, "etcd-ca", bits=2048)
    pki_directory.replace_administrator(tmp_path / "admin")
    cluster = Cluster(tmp_path, 2)
    for number, node in enumerate(cluster.nodes, 1):
        name = f"cp{number}"
        (pki := tmp_path / name).mkdir()
        shutil.copy(ca.file, pki / "ca.crt")
        for file in ("server", "peer"):
            issued = ca.issue(name, BOTH, [name, "localhost", "127.0.0.1"], bits=2048)
            shutil.copy(issued.file, pki / f"{file}.crt")
            shutil.copy(issued.key, pki / f"{file}.key")
        own = flags.replace("/etc/kubernetes/pki/etcd", str(pki))
        node._flags += (*shlex.split(own.replace("/etc/anchor", str(tmp_path))),)
        node.tls_context = client_context(ca.file)
        node.token = (tmp_path / "admin/admin.token").read_text().strip()
    apiserver = ca.issue("kube-apiserver-etcd-client", CLIENT, bits=2048).file
    healthcheck = ca.issue("kube-etcd-healthcheck-client", CLIENT, bits=2048).file
    server = tmp_path / "cp1/server.crt"
    node = cluster.nodes[1]

    def etcdctl(certificate, *arguments):
        command = [program("etcdctl"), f"--endpoints=https://127.0.0.1:{node.http_port}"]
        command += [f"--cacert={ca.file}", f"--cert={certificate}", "--command-timeout=60s"]
        command += [f"--key={certificate.with_suffix('.key')}", "--dial-timeout=60s", *arguments]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        return done.stdout + done.stderr

    def grant(user, **permissions):
        body = json.dumps(permissions).encode()
        assert node.request("POST", f"/users/{user}/tokens", body)[0] == 201

    with logged(cluster):
        cluster.start()
        assert "permission denied" in etcdctl(apiserver, "put", "/registry/a", "0")
        unknown = copy(node)
        unknown.tls_context, unknown.token = client_context(ca.file, apiserver), ""
        assert b"permission denied" in unknown.request("POST", "/v3/kv/range", b'{"key":"YQ=="}')[2]
        assert b"unknown user kube-apiserver-etcd-client" in unknown.request("GET", "/kv/a")[2]
        registry = [{"prefix": "/registry/"}]
        grant("kube-apiserver-etcd-client", read=registry, write=registry)
        grant("kube-etcd-healthcheck-client", state=True)
        grant("cp1", read=registry)
        assert etcdctl(apiserver, "put", "/registry/a", "1") == "OK\n"
        assert etcdctl(server, "get", "/registry/a") == "/registry/a\n1\n"
        assert "node1" in etcdctl(healthcheck, "member", "list")
        assert "permission denied" in etcdctl(healthcheck, "get", "/registry/a")
        assert completes_handshake(node.port, ca.file, apiserver)
        rejection = "not a node certificate: it is for the client kube-apiserver-etcd-client"
        eventually("the node rejects it as a peer", lambda: rejection in node.log_path.read_text())
