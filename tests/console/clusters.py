"""The clusters that the console's tests and screenshots run against."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.cluster.processes import Cluster, command
from tests.support.cluster.secure import running_secure_cluster


@contextmanager
def cluster_with_tokens(directory: Path, count: int, *flags: str) -> Iterator[Cluster]:
    """Create certificates, and run a cluster with ``--secure``."""
    certificates = directory / "secure"
    names = [f"--node=node{number + 1}=127.0.0.1" for number in range(count)]
    arguments = [*command(), "secure", "new", str(certificates), *names]
    subprocess.run(arguments, check=True, capture_output=True)
    with running_secure_cluster(certificates, count, *flags) as cluster:
        yield cluster


def post(node, path, body, token=""):
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    status, _, response = node.request("POST", path, json.dumps(body).encode(), headers)
    assert status < 300, response
    return json.loads(response)
