"""Real storage of each kind, shared by the tests of this package."""

from __future__ import annotations

import json
import uuid
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path

import pytest

from anchor.node.witness.stores.store import open_store
from anchor.security import pki_directory
from anchor.security.witness_location import WitnessCredentials
from tests.node.witness.stores.support import PATIENT_SECONDS
from tests.support.cluster.processes import NodeProcess, running_cluster
from tests.support.cluster.secure import new_token, running_secure_cluster
from tests.support.programs import minio, seaweedfs
from tests.support.programs.http_server import serving


@pytest.fixture
def store():
    """Yield a function that opens a store with its child process."""
    with ExitStack() as stack:

        def opened(location, credentials=None, cluster_id="", timeout=PATIENT_SECONDS):
            new = open_store(str(location), credentials, cluster_id, timeout=timeout)
            return stack.enter_context(closing(new))

        yield opened


@pytest.fixture
def serve():
    """Yield a function that starts an HTTP server for a handler."""
    with ExitStack() as stack:
        yield lambda *arguments: stack.enter_context(serving(*arguments))


@pytest.fixture(scope="package")
def minio_server(tmp_path_factory):
    with minio.running_server(tmp_path_factory.mktemp("minio")) as server:
        yield server


@pytest.fixture
def s3_location(minio_server, monkeypatch):
    seaweedfs.use_environment(monkeypatch, minio_server.environment)
    return f"s3://{seaweedfs.BUCKET}/{uuid.uuid4().hex}/witness"


@dataclass(frozen=True)
class Headquarters:
    """A cluster of one node that holds other clusters' records."""

    node: NodeProcess
    origin: str
    certificates: Path | None = None

    def new_location(self):
        return f"{self.origin}/witness/{uuid.uuid4().hex}"

    def keys(self, location):
        prefix = location.split("/", 3)[3]
        listing = json.loads(self.node.request("GET", f"/kv?prefix={prefix}")[2])
        return [entry["key"] for entry in listing["entries"]]

    def credentials(self, **files):
        """Use these files of the directory of certificates; by default, the token."""
        files = files or {"token_file": "shop.token"}
        paths = {name: str(self.certificates / path) for name, path in files.items()}
        return WitnessCredentials(
            str(self.certificates / "ca.crt"), **paths, origins=(self.origin,)
        )


@pytest.fixture(scope="package")
def plain_hq(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("hq"), 1) as cluster:
        (node,) = cluster.nodes
        yield Headquarters(node, f"http://127.0.0.1:{node.http_port}")


@pytest.fixture(scope="package")
def secure_hq(tmp_path_factory):
    """The user ``shop`` has a token and a certificate, and may use only ``witness/``."""
    certificates = tmp_path_factory.mktemp("secure-hq") / "secure"
    pki_directory.create(certificates, {"node1": ["127.0.0.1"]})
    pki_directory.add(certificates, {}, ["shop"])
    with running_secure_cluster(certificates, 1) as cluster:
        (node,) = cluster.nodes
        (certificates / "shop.token").write_text(new_token(node, "shop", "witness/")["token"])
        yield Headquarters(node, f"https://127.0.0.1:{node.http_port}", certificates)
