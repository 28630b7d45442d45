"""Two pods with each kind of witness, set up as the manual describes.

The witness's server runs outside the pods, and uses TLS with a private CA.
"""

from __future__ import annotations

import os
import shutil
import ssl
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pytest

from anchor.security import pki_directory
from tests.kubernetes.cluster import Kubernetes
from tests.kubernetes.kubelet import NODE_HOST
from tests.kubernetes.programs import DIE_WITH_PARENT, run
from tests.kubernetes.rendering import Manifest
from tests.support.cluster.processes import HttpsConnection, command
from tests.support.kubernetes.network import NODE_ADDRESS
from tests.support.programs import minio
from tests.support.programs.seaweedfs import BUCKET, WRITER
from tests.support.waiting import eventually

pytestmark = [pytest.mark.extended, pytest.mark.long]

PORT = 8443
URL = f"https://{NODE_HOST}:{PORT}"
KEY = "witness/shop-17"
SECRETS = {"secret": "witness-credentials", "caSecret": "witness-ca"}


@pytest.fixture(scope="module")
def minio_program() -> str:
    """Fetch MinIO before the test enters the cluster's network."""
    return str(minio.program())


@pytest.fixture
def pki(kubernetes: Kubernetes, tmp_path: Path) -> Path:
    """The server's certificates. Their CA is also in a Secret."""
    directory = tmp_path / "secure"
    pki_directory.create(directory, {"server": (NODE_HOST, NODE_ADDRESS)})
    create_secret(kubernetes, SECRETS["caSecret"], {"ca.crt": (directory / "ca.crt").read_text()})
    return directory


def create_secret(kubernetes: Kubernetes, name: str, content: Mapping[str, str]) -> None:
    entries = (f"--from-literal={key}={value}" for key, value in content.items())
    kubernetes.kubectl("create", "secret", "generic", name, *entries)


@contextmanager
def serving(pki: Path, words: list[str], ready_path: str, **variables: str) -> Iterator[None]:
    """Run a server during the block, which starts once ``ready_path`` returns 200."""

    def is_ready() -> bool:
        assert process.poll() is None, "the witness's server exited"
        context = ssl.create_default_context(cafile=pki / "ca.crt")
        with suppress(OSError), closing(HttpsConnection(NODE_HOST, PORT, context=context)) as http:
            http.request("GET", ready_path)
            return http.getresponse().status == 200
        return False

    variables |= {"HOME": str(pki.parent), "PATH": os.defpath}
    with subprocess.Popen([*DIE_WITH_PARENT, *words], env=variables) as process:
        try:
            eventually("the witness's server is ready", is_ready)
            yield
        finally:
            process.kill()


def wait_for_redundancy(kubernetes: Kubernetes) -> None:
    def is_redundant() -> bool:
        witnesses = (kubernetes.status(pod).get("witness") or {} for pod in kubernetes.members())
        is_usable = all(witness.get("state") == "ok" for witness in witnesses)
        return is_usable and kubernetes.status(path="/cluster").get("fault_tolerance") == 1

    kubernetes.wait_until_ready()
    eventually("the witness is ok and a voter may fail", is_redundant, poll_seconds=1)


def check_that_each_pod_serves_alone(kubernetes: Kubernetes, witness: Manifest) -> None:
    kubernetes.install(replicas=2, witness=witness)
    wait_for_redundancy(kubernetes)
    kubernetes.anchor("witness", "status")
    with kubernetes.clients() as clients:
        for pod in ("anchor-0", "anchor-1"):
            with kubernetes.pending_pods():  # so only the witness can restore writes
                kubernetes.kill(pod)
                clients.wait_for_progress()
            wait_for_redundancy(kubernetes)


def test_a_volume_breaks_ties_only_for_an_even_number_of_pods(kubernetes: Kubernetes) -> None:
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "shared"}}
    spec = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Mi"}}}
    kubernetes.apply({**claim, "spec": spec})
    volume = {"persistentVolumeClaim": {"claimName": "shared"}}
    check_that_each_pod_serves_alone(kubernetes, {"volume": volume})
    with kubernetes.clients():
        for replicas in (2, 3, 2):  # the first upgrade restarts the pods
            kubernetes.upgrade("--reuse-values", replicas=replicas, image={"tag": "new"})
            wait_for_redundancy(kubernetes)
            assert kubernetes.status()["witness"]["votes"] == (replicas == 2)


def test_s3_breaks_ties(kubernetes: Kubernetes, pki: Path, minio_program: str) -> None:
    certificates, data = pki / "server", pki.with_name("data")
    shutil.copy(certificates / "node.crt", certificates / "public.crt")
    shutil.copy(certificates / "node.key", certificates / "private.key")
    (data / BUCKET).mkdir(parents=True)
    server = [minio_program, "server", "--quiet", f"--address={NODE_ADDRESS}:{PORT}"]
    server += [f"--certs-dir={certificates}", str(data)]
    create_secret(kubernetes, SECRETS["secret"], {"AWS_ENDPOINT_URL": URL, **WRITER})
    with serving(pki, server, "/minio/health/cluster", **minio.SETTINGS):
        check_that_each_pod_serves_alone(kubernetes, {"location": f"s3://{BUCKET}/{KEY}"} | SECRETS)


def test_another_cluster_breaks_ties(kubernetes: Kubernetes, pki: Path) -> None:
    node = [*command(), "--id=server", f"--host={NODE_ADDRESS}", f"--http-port={PORT}"]
    node += [f"--dir={pki.with_name('data')}", f"--secure={pki}/server"]
    new_token = [*command(), "token", "new", "shop-17", f"--read={KEY}", f"--write={KEY}"]
    new_token += [f"--endpoints={URL}", f"--ca={pki}/ca.crt", f"--token-file={pki}/admin.token"]
    with serving(pki, node, "/readyz"):
        create_secret(kubernetes, SECRETS["secret"], {"token": run(*new_token)})
        check_that_each_pod_serves_alone(kubernetes, {"location": f"{URL}/{KEY}"} | SECRETS)
