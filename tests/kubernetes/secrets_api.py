"""The part of the Kubernetes API that the chart's pods use: Secrets, with RBAC.

A pod's service account token is simply the account's name.
"""

from __future__ import annotations

import json
import ssl
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import TYPE_CHECKING, Protocol

from anchor.security import pki_directory
from tests.kubernetes.network import NODE_ADDRESS

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from tests.kubernetes.volumes import Manifest

PORT = 6443
SERVICE = "kubernetes"
HOSTS = (SERVICE, f"{SERVICE}.default", f"{SERVICE}.default.svc")
ACCOUNT_DIRECTORY = "/var/run/secrets/kubernetes.io/serviceaccount"  # in a container
VERBS = {"GET": "get", "POST": "create", "PUT": "update"}


class Objects(Protocol):
    """The store of Kubernetes objects."""

    def find(self, kind: str, name: str) -> Manifest:
        """Return an object, or raise KeyError."""

    def apply(self, manifests: Iterable[Manifest]) -> None:
        """Create or replace objects."""


class SecretsApi(ThreadingHTTPServer):
    """An HTTPS server on the simulated node, running in background threads."""

    daemon_threads = True

    def __init__(self, objects: Objects, directory: Path) -> None:
        super().__init__((NODE_ADDRESS, PORT), _Handler)
        self.objects = objects
        self._directory = directory
        pki_directory.create(directory, {SERVICE: HOSTS})
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        own = directory / SERVICE
        context.load_cert_chain(own / "node.crt", own / "node.key")
        self.socket = context.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def write_service_account(self, account: str, namespace: str, directory: Path) -> None:
        """Write a pod's service account files: token, namespace and CA certificate."""
        directory.mkdir()
        (directory / "token").write_text(account)
        (directory / "namespace").write_text(namespace)
        (directory / "ca.crt").write_bytes((self._directory / "ca.crt").read_bytes())

    def allows(self, account: str, verb: str, name: str) -> bool:
        """Return whether the role binding named after the account allows ``verb`` on a Secret."""
        try:
            binding = self.objects.find("RoleBinding", account)
            role = self.objects.find("Role", binding["roleRef"]["name"])
        except KeyError:
            return False
        return any(subject["name"] == account for subject in binding["subjects"]) and any(
            "secrets" in rule["resources"]
            and verb in rule["verbs"]
            and name in rule.get("resourceNames", (name,))
            for rule in role["rules"]
        )


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: SecretsApi

    def do_GET(self) -> None:
        *_, resource, name = f"{self.path}/".split("/")[:7]
        body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "{}")
        account = self.headers.get("Authorization", "").removeprefix("Bearer ")
        if resource != "secrets" or not self.server.allows(account, VERBS[self.command], name):
            self._respond(403, {"message": f"{account} cannot {self.command} {self.path}"})
        elif self.command == "GET":
            try:
                self._respond(200, self.server.objects.find("Secret", name))
            except KeyError:
                self._respond(404, {"message": f'secrets "{name}" not found'})
        else:
            self.server.objects.apply([{"kind": "Secret", **body}])
            self._respond(201 if self.command == "POST" else 200, body)

    do_POST = do_PUT = do_GET  # noqa: N815 - the names of http.server

    def log_message(self, *_: object) -> None:
        """Suppress the access log."""

    def _respond(self, status: int, content: Manifest) -> None:
        body = json.dumps(content).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
