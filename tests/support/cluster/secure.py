"""Helpers for clusters with TLS and authorization."""

from __future__ import annotations

import json
import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from copy import copy
from pathlib import Path

from tests.support.cluster.processes import Cluster, NodeProcess
from tests.support.waiting import eventually


@contextmanager
def running_secure_cluster(certificates: Path, count: int, *flags: str) -> Iterator[Cluster]:
    """Run a cluster that is secure from the start, and print its logs afterwards."""
    cluster = Cluster(certificates.parent, count)
    for node in cluster.nodes:
        make_secure(node, certificates, *flags)
    try:
        cluster.start()
        yield cluster
    finally:
        print(cluster.logs())
        cluster.kill_all()


def make_secure(node: NodeProcess, certificates: Path, *flags: str) -> None:
    """Give a node its certificate, and make requests to it use the administrator's token."""
    node._flags = (*node._flags, f"--secure={certificates / node.node_id}", *flags)
    node.tls_context = ssl.create_default_context(cafile=certificates / "ca.crt")
    node.token = (certificates / "admin.token").read_text().strip()


def with_certificate(node: NodeProcess, directory: Path) -> NodeProcess:
    """Return a copy of the node whose requests use a user's directory as it is now."""
    client = copy(node)
    client.tls_context, client.token = ssl.create_default_context(cafile=directory / "ca.crt"), ""
    client.tls_context.load_cert_chain(directory / "client.crt", directory / "client.key")
    return client


def request_as(node: NodeProcess, token: str, method: str, path: str, body: str = "") -> int:
    """Send a request with this token and return the status."""
    return node.request(method, path, body.encode(), {"Authorization": f"Bearer {token}"})[0]


def new_token(
    node: NodeProcess, name: str, *prefixes: str, sees_state: bool = False
) -> dict[str, str]:
    """Create a token that may read and write these prefixes."""
    grants = [{"prefix": prefix} for prefix in prefixes]
    body = json.dumps({"read": grants, "write": grants, "state": sees_state}).encode()
    status, _, response = node.request("POST", f"/users/{name}/tokens", body)
    assert status == 201, response
    created: dict[str, str] = json.loads(response)
    return created


def compact_log(node: NodeProcess) -> None:
    """Write until the node has compacted all entries that are in its log now."""
    before = eventually("the node responds", node.status)["last_log_index"]

    def is_compacted() -> bool:
        assert node.request("PUT", "/kv/filler", b"x")[0] == 200
        status = node.status()
        return status is not None and status["first_log_index"] > before

    eventually("the log is compacted", is_compacted)
