"""The part of Kubernetes' API that pods of the chart ask for: Secrets, for who may have them.

Each pod finds there the token of its service account, which is the account's name.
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
    """Where they are kept."""

    def find(self, kind: str, name: str) -> Manifest:
        """Give one; raises KeyError."""

    def apply(self, manifests: Iterable[Manifest]) -> None:
        """Keep them."""


class Api(ThreadingHTTPServer):
    """Serves on the node, in threads of its own."""

    daemon_threads = True

    def __init__(self, objects: Objects, directory: Path) -> None:
        super().__init__((NODE_ADDRESS, PORT), _Conversation)
        self.objects = objects
        self._directory = directory
        pki_directory.create(directory, {SERVICE: HOSTS})
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        own = directory / SERVICE
        context.load_cert_chain(own / "node.crt", own / "node.key")
        self.socket = context.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def introduce(self, account: str, namespace: str, directory: Path) -> None:
        """Write down for a pod how it gets here, and who it is."""
        directory.mkdir()
        (directory / "token").write_text(account)
        (directory / "namespace").write_text(namespace)
        (directory / "ca.crt").write_bytes((self._directory / "ca.crt").read_bytes())

    def allows(self, account: str, verb: str, name: str) -> bool:
        """Whether the account's role, which has its name, lets it do that to a Secret."""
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


class _Conversation(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Api

    def do_GET(self) -> None:
        *_, resource, name = f"{self.path}/".split("/")[:7]
        given = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "{}")
        account = self.headers.get("Authorization", "").removeprefix("Bearer ")
        if resource != "secrets" or not self.server.allows(account, VERBS[self.command], name):
            self._answer(403, {"message": f"{account} cannot {self.command} {self.path}"})
        elif self.command == "GET":
            try:
                self._answer(200, self.server.objects.find("Secret", name))
            except KeyError:
                self._answer(404, {"message": f'secrets "{name}" not found'})
        else:
            self.server.objects.apply([{"kind": "Secret", **given}])
            self._answer(201 if self.command == "POST" else 200, given)

    do_POST = do_PUT = do_GET  # noqa: N815 - the names of http.server

    def log_message(self, *_: object) -> None:
        """Say nothing."""

    def _answer(self, status: int, content: Manifest) -> None:
        body = json.dumps(content).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
