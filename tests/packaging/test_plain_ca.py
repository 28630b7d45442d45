"""The Python client and the chart's job accept the CAs that curl accepts, on every Python."""

from __future__ import annotations

import os
import shutil
import ssl
import subprocess
import sys
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from anchor.client import Client
from anchor.security import pki_directory
from build_zipapp import cpython
from tests.packaging.interpreters import TOO_NEW, find_python
from tests.support.client.fakes import error_of
from tests.support.cluster.processes import Cluster, bootstrap_single_node
from tests.support.packaging.built_file import ROOT
from tests.support.waiting import eventually

pytestmark = [
    pytest.mark.extended,
    pytest.mark.skipif(
        not all(map(shutil.which, ("openssl", "curl"))), reason="needs openssl and curl"
    ),
]

# No certificate has a key usage, which Python demands by default.
CREATE = """
new() { name=$1; shift; openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
    -subj /CN=$name -keyout $name.key "$@"; }
sign() { echo $3 >extensions; new $1 |
    openssl x509 -req -CA $2.crt -CAkey $2.key -set_serial 1 -extfile extensions -out $1.crt; }
new root -x509 -out root.crt
new peers -x509 -out peers.crt
sign issuing root basicConstraints=CA:TRUE
sign server issuing subjectAltName=IP:127.0.0.1
sign peer peers subjectAltName=DNS:node1
cat server.crt issuing.crt >chain.crt
"""
CLIENT = """
import asyncio, sys
from anchor.client import Client
from anchor.client.aio import Client as AsyncClient

async def read(endpoint, **settings):
    async with AsyncClient(endpoint, **settings) as client:
        print(await client.get("k"))

for ca in ("root.crt", "issuing.crt"):
    settings = {"ca": ca, "token_file": "admin/admin.token", "timeout": 60}
    with Client(sys.argv[1], **settings) as client:
        client.put("k", ca)
    asyncio.run(read(sys.argv[1], **settings))
"""
NODE = """
from pathlib import Path
from anchor.security.credentials import load
from anchor.settings import CredentialFiles, IdentityRules, TlsFiles

peer = [Path(name) for name in ("peer.crt", "peer.key", "peers.crt")]
for ca in ("root.crt", "peers.crt"):
    client_port = TlsFiles(Path("chain.crt"), Path("server.key"), Path(ca))
    load(CredentialFiles(*peer, None, client_port, IdentityRules(has_peer_ca=True)), "node1")
    print("loaded")
"""


def run(directory, *command):
    environ = os.environ | {"PYTHONPATH": str(ROOT)}
    return subprocess.run(
        command, cwd=directory, env=environ, capture_output=True, text=True, check=False
    )


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    directory = tmp_path_factory.mktemp("plain")
    assert run(directory, "sh", "-ec", CREATE).returncode == 0
    return directory


@pytest.fixture(scope="module")
def endpoint(directory):
    """Run a node with a separate peer CA, and wait until curl has accepted its certificate."""
    pki_directory.replace_administrator(directory / "admin")
    files = {
        "secure": "admin",
        "cert-file": "chain.crt",
        "key-file": "server.key",
        "trusted-ca-file": "root.crt",
        "peer-cert-file": "peer.crt",
        "peer-key-file": "peer.key",
        "peer-trusted-ca-file": "peers.crt",
    }
    cluster = Cluster(directory, 1, *(f"--{flag}={directory / files[flag]}" for flag in files))
    (node,) = cluster.nodes
    url = f"https://127.0.0.1:{node.http_port}"
    bootstrap_single_node(node)
    node.start()
    try:
        for ca in ("root.crt", "issuing.crt"):
            curl = "curl", "--fail", "--cacert", ca, f"{url}/readyz"
            eventually("curl succeeds", lambda curl=curl: run(directory, *curl).returncode == 0)
        yield url
    finally:
        print(cluster.logs())
        cluster.kill_all()


@pytest.mark.parametrize("version", [cpython.VERSION, TOO_NEW])
def test_both_clients_accept_the_root_and_the_intermediate(version, directory, endpoint):
    done = run(directory, find_python(version), "-c", CLIENT, endpoint)
    assert done.stdout == "b'root.crt'\nb'issuing.crt'\n", done.stderr


def test_a_separate_peer_ca_is_recognized(directory):
    """That needs the verified chain, for which Python has no stable interface."""
    done = run(directory, sys.executable, "-c", NODE)
    assert done.stdout.startswith("loaded\n"), done.stderr
    assert "its CA also signs for clients" in done.stderr


class EmptyObject(BaseHTTPRequestHandler):
    """Responds to any path with an empty JSON object."""

    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"{}")


@contextmanager
def api_server(directory, certificate):
    """Yield the URL of a server on which every object exists and is empty."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(directory / certificate, directory / "server.key")
    with HTTPServer(("127.0.0.1", 0), EmptyObject) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"https://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def test_the_charts_job_accepts_them(directory, tmp_path):
    """It reads a Secret that is not its own, and stops there."""
    (tmp_path / "token").write_text("of the job")
    job = sys.executable, ROOT / "examples/helm/files/certify.py"
    with api_server(directory, "chain.crt") as url:
        for ca in ("root.crt", "issuing.crt"):
            shutil.copy(directory / ca, tmp_path / "ca.crt")
            done = run(directory, *job, url, tmp_path, "default", "other", "anchor")
            assert done.stderr.startswith("the Secret other exists but lacks"), done.stderr


def test_the_client_names_a_missing_intermediate(directory):
    with api_server(directory, "server.crt") as url:
        client = Client(url, ca=directory / "root.crt", timeout=5)
        assert "lacks an intermediate certificate" in error_of(client)
