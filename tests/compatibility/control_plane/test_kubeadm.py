"""kubeadm's preflight checks accept anchor as an external etcd.

The checks also listen on Kubernetes' ports and resolve the host's name, so the test runs this
module in a network namespace of its own.
"""

from __future__ import annotations

import shutil
import ssl
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
import yaml

from tests.compatibility.control_plane.hosts import Hosts
from tests.support.cluster.processes import ROOT
from tests.support.etcd import kubeadm, servers
from tests.support.packaging.containers import OFFLINE
from tests.support.plugins.tiers import UNSUPPORTED

pytestmark = pytest.mark.extended


def test_kubeadm_accepts_the_version_of_anchor_but_not_of_an_old_etcd(tmp_path: Path) -> None:
    if not (shutil.which("unshare") and shutil.which("ip")):
        pytest.skip("needs unshare and ip")
    if subprocess.run([*OFFLINE, "true"], capture_output=True, check=False).returncode:
        pytest.skip(f"{UNSUPPORTED}no permission to create a network namespace")
    kubeadm.program("kubeadm"), servers.program("etcdctl")  # downloads need the network
    command = [*OFFLINE, sys.executable, "-m", __name__, tmp_path]
    output = subprocess.check_output(command, cwd=ROOT, text=True)
    complaints = [line for line in output.splitlines() if "ExternalEtcd" in line]
    assert len(complaints) == 1, output
    assert complaints[0].endswith("Current version: 3.5.0"), output


class OldEtcd(BaseHTTPRequestHandler):
    """Reports a version that kubeadm must reject, which shows that its check ran."""

    def do_GET(self) -> None:
        """Respond to ``/version``."""
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b'{"etcdserver": "3.5.0", "etcdcluster": "3.5.0"}')


def run_preflight(directory: Path) -> None:
    """Run the checks against the three nodes and an old etcd, and print all failures."""
    hosts = Hosts(directory)
    etcd = yaml.safe_load(hosts.first.block("kubeadm"))["etcd"]
    with HTTPServer(("127.0.0.1", 0), OldEtcd) as old, hosts.running_anchor():
        old.socket = server_context(hosts.first.pki).wrap_socket(old.socket, server_side=True)
        threading.Thread(target=old.serve_forever, daemon=True).start()
        etcd["external"]["endpoints"].append(f"https://127.0.0.1:{old.server_port}")
        configuration = kubeadm.write_configuration(directory, "localhost", etcd=etcd)
        command = [kubeadm.program("kubeadm"), "init", "phase", "preflight", "--dry-run"]
        command += [f"--config={configuration}", "--ignore-preflight-errors=all"]
        # An empty PATH keeps kubeadm from calling systemctl, modprobe or a kubelet.
        environment = {"PATH": "", "KUBEADM_INIT_DRYRUN_DIR": str(directory)}
        subprocess.run(command, env=environment, stderr=subprocess.STDOUT, check=True)


def server_context(pki: Path) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(pki / "etcd/server.crt", pki / "etcd/server.key")
    return context


if __name__ == "__main__":
    run_preflight(Path(sys.argv[1]))
