"""The chart's job for certificates, against an API server that stores one Secret."""

from __future__ import annotations

import base64
import json
import shlex
import ssl
import subprocess
import sys
import tempfile
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from cryptography import x509

from tests.support.cli.processes import COMMAND, ROOT, environment
from tests.support.security.pki import create_pki

pytestmark = pytest.mark.system


class OneSecret(BaseHTTPRequestHandler):
    """Serves the Secret that it has last received."""

    def do_GET(self):
        self.send_response(200 if self.server.secret else 404)
        self.send_header("Content-Length", str(len(self.server.secret)))
        self.end_headers()
        self.wfile.write(self.server.secret)

    def do_PUT(self):
        self.server.secret = self.rfile.read(int(self.headers["Content-Length"]))
        self.do_GET()

    def do_POST(self):
        self.do_PUT()


@pytest.fixture
def job(tmp_path):
    """Runs the job in a new home directory, and returns its result and the Secret's files."""
    account = create_pki(tmp_path / "account", "api")
    (account / "token").write_text("of the job")
    (tmp_path / "anchor").write_text(f'#!/bin/sh\nexec {shlex.join(COMMAND)} "$@"\n')
    (tmp_path / "anchor").chmod(0o755)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(account / "api/node.crt", account / "api/node.key")

    def run(*step):
        url = f"https://127.0.0.1:{server.server_port}"
        script = ROOT / "examples/helm/files/certify.py"
        done = subprocess.run(
            [sys.executable, script, url, account, "default", "anchor-secure", "anchor", *step],
            env=environment(HOME=tempfile.mkdtemp(dir=tmp_path), PATH=str(tmp_path)),
            capture_output=True, text=True, check=False,
        )  # fmt: skip
        data = json.loads(server.secret)["data"]
        return done, {name: base64.b64decode(value) for name, value in data.items()}

    with HTTPServer(("127.0.0.1", 0), OneSecret) as server:
        server.socket, server.secret = context.wrap_socket(server.socket, server_side=True), b""
        threading.Thread(target=server.serve_forever).start()
        try:
            yield run
        finally:
            server.shutdown()


def test_the_job_takes_each_step_once_and_skips_none(job):
    _, first = job()
    done, files = job("3")
    assert (done.returncode, files) == (1, first)
    assert "no rotation is under way" in done.stderr
    states = []
    for step in ["1"], [], ["2"], ["2"], ["3"], ["3"]:
        done, files = job(*step)
        assert (done.returncode, files["admin.token"]) == (0, first["admin.token"]), done.stderr
        trusted = [each.subject for each in x509.load_pem_x509_certificates(files["ca.crt"])]
        states.append((trusted, x509.load_pem_x509_certificate(files["node.crt"]).issuer))
    old, new = both = states[0][0]
    assert old == x509.load_pem_x509_certificate(first["ca.crt"]).subject
    assert states == [(both, old)] * 2 + [(both, new)] * 2 + [([new], new)] * 2
