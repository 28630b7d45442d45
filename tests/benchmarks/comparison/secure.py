"""The stores with TLS for clients and peers, and with a user that may access only one prefix.

Both get their certificates from ``anchor secure new``, so they use the same kind of key.
"""

from __future__ import annotations

import base64
import json
import os
import secrets
import ssl
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from anchor.security.names import ADMIN_TOKEN_FILE, CA_FILE, NODE_FILES
from tests.benchmarks.comparison.client import Login
from tests.benchmarks.comparison.clusters import CLIENT_PORT, Anchor, Etcd, Member, Store
from tests.support.cluster.processes import ServerProcess, command
from tests.support.waiting import eventually

USER = "application"
PREFIX = "/registry/"  # of all keys of the load generator
_ETCD_HTTP_PORT = 2381


class SecureAnchor(Anchor):
    """anchor with ``--secure``."""

    prefix = PREFIX

    def servers(self, directory: Path, hosts: Sequence[str]) -> Sequence[ServerProcess]:
        """Return a member for each host, without starting it."""
        nodes = super().servers(directory, hosts)
        self._pki = _create_certificates(directory, nodes)
        for node in nodes:
            node.token = (self._pki / ADMIN_TOKEN_FILE).read_text().strip()
            node._flags += (f"--secure={self._pki / node.node_id}",)
        return nodes

    def create_user(self, members: Sequence[Member]) -> Login:
        """Create a token that may read and write only ``prefix``."""
        ca = str(self._pki / CA_FILE)
        variables = {"ANCHOR_CA": ca, "ANCHOR_TOKEN_FILE": str(self._pki / ADMIN_TOKEN_FILE)}
        arguments = [*command(), "token", "new", USER]
        arguments += [f"--read={self.prefix}", f"--write={self.prefix}"]
        arguments += [f"--endpoints=https://{members[0].endpoint}"]
        token = subprocess.check_output(arguments, env=os.environ | variables, text=True)
        return Login(ca, USER, token.strip())


class SecureEtcd(Etcd):
    """etcd with TLS and authentication, in its fastest ordinary configuration.

    It keeps its default of simple tokens, which it looks up in memory. With a JWT, it would verify
    a signature for each request. gRPC has a port of its own: on a TLS port that also serves HTTP,
    etcd passes gRPC through Go's slower HTTP server.
    """

    def servers(self, directory: Path, hosts: Sequence[str]) -> Sequence[ServerProcess]:
        """Return a member for each host, without starting it."""
        nodes = super().servers(directory, hosts)
        self._pki = _create_certificates(directory, nodes)
        for node in nodes:
            certificate, key = (self._pki / node.node_id / name for name in NODE_FILES)
            grpc_url, node.http_port = f"https://{node.host}:{CLIENT_PORT}", _ETCD_HTTP_PORT
            flags = {
                "listen-client-urls": grpc_url,
                "advertise-client-urls": grpc_url,
                "listen-client-http-urls": node.url,
                "cert-file": certificate,
                "key-file": key,
                "peer-cert-file": certificate,
                "peer-key-file": key,
                "peer-trusted-ca-file": self._pki / CA_FILE,
                "peer-client-cert-auth": "true",
                "bcrypt-cost": 4,  # shortens the logins, which are not timed
            }
            node._flags += tuple(f"--{name}={value}" for name, value in flags.items())
        return nodes

    def create_user(self, members: Sequence[Member]) -> Login:
        """Enable authentication, with a user that may read and write only ``PREFIX``."""

        def call(method: str, **fields: object) -> dict[str, Any]:
            path, body = f"auth/{method}", json.dumps(fields)
            return eventually(f"etcd executes {path}", lambda: members[0].call(path, body))

        password = secrets.token_hex()
        for name in "root", USER:
            call("role/add", name=name)
            call("user/add", name=name, password=password)
            call("user/grant", user=name, role=name)
        start, end = (base64.b64encode(key.encode()).decode() for key in (PREFIX, f"{PREFIX}\x7f"))
        call(
            "role/grant", name=USER, perm={"permType": "READWRITE", "key": start, "range_end": end}
        )
        call("enable")
        token = call("authenticate", name="root", password=password)["token"]
        for member in members:
            member.headers = {"Authorization": token}  # etcd 3.5 rejects the prefix "Bearer"
        return Login(str(self._pki / CA_FILE), USER, password)


def as_in_production(store: Store) -> Store:
    """Return the store with TLS and a user, and anchor with all flags of ``production.md``."""
    if isinstance(store, Etcd):
        return SecureEtcd(*store)
    flags = "--quota-bytes=2GiB", *store.flags
    return SecureAnchor(*store._replace(flags=flags, has_archive=True))


def _create_certificates(directory: Path, nodes: Sequence[ServerProcess]) -> Path:
    """Return a new directory with the nodes' certificates, and use HTTPS for requests to them."""
    pki = directory / "secure"
    names = [f"--node={node.node_id}={node.host}" for node in nodes]
    subprocess.run([*command(), "secure", "new", pki, *names], check=True, capture_output=True)
    for node in nodes:
        node.tls_context = ssl.create_default_context(cafile=pki / CA_FILE)
    return pki
