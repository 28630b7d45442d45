"""The three kinds of witness, each set up as the manual describes, and their scenarios.

The servers run outside the pods, on the simulated node, and use TLS with a private CA. They end
with the scenario's PID namespace.
"""

from __future__ import annotations

import json
import shutil
import ssl
import subprocess
import time
from contextlib import closing, suppress
from functools import partial
from http.client import HTTPException, HTTPSConnection
from typing import TYPE_CHECKING

from anchor.security import pki_directory
from tests import minio
from tests.cluster.processes import command
from tests.kubernetes.deployment import Scenarios
from tests.kubernetes.network import NODE_ADDRESS
from tests.seaweedfs import BUCKET, WRITER
from tests.waiting import eventually

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from pathlib import Path

    from tests.cluster.processes import NodeProcess
    from tests.kubernetes.cluster import Kubernetes
    from tests.kubernetes.deployment import Deployment
    from tests.kubernetes.volumes import Manifest

HOST, PORT = "witness.example", 8443
URL = f"https://{HOST}:{PORT}"
KEY = "witness/shop-17"
SECRETS = {"secret": "witness-credentials", "caSecret": "witness-ca"}


def shared_volume(_: Kubernetes) -> Manifest:
    """Return the ``witness`` values for a claim that all pods mount."""
    return {"volume": {"persistentVolumeClaim": {"claimName": "shared"}}}


def s3(kubernetes: Kubernetes) -> Manifest:
    """Start MinIO, create the Secrets, and return the ``witness`` values."""
    directory = _prepare_server(kubernetes)
    certificates, data = directory / "certificates", directory / "data"
    certificates.mkdir()
    shutil.copy(directory / "secure/server/node.crt", certificates / "public.crt")
    shutil.copy(directory / "secure/server/node.key", certificates / "private.key")
    (data / BUCKET).mkdir(parents=True)
    flags = ["--quiet", f"--address={NODE_ADDRESS}:{PORT}", f"--certs-dir={certificates}"]
    server = [str(minio.program()), "server", *flags, str(data)]
    _start_server(directory, server, minio.SETTINGS, "/minio/health/cluster")
    _create_secret(kubernetes, SECRETS["secret"], {"AWS_ENDPOINT_URL": URL, **WRITER})
    return {"location": f"s3://{BUCKET}/{KEY}", **SECRETS}


def other_cluster(kubernetes: Kubernetes) -> Manifest:
    """Start a secure node, create a token and the Secrets, and return the ``witness`` values."""
    directory = _prepare_server(kubernetes)
    secure = directory / "secure"
    node = [*command(), "--id=server", f"--host={NODE_ADDRESS}", f"--http-port={PORT}"]
    node += [f"--dir={directory}/data", f"--secure={secure}/server"]
    _start_server(directory, node, {}, "/readyz")
    new_token = [*command(), "token", "new", "shop-17", f"--read={KEY}", f"--write={KEY}"]
    new_token += [f"--endpoints={URL}", f"--ca={secure}/ca.crt"]
    new_token += [f"--token-file={secure}/admin.token"]
    token = subprocess.check_output(new_token, text=True)  # keeps the newline, as a file would
    _create_secret(kubernetes, SECRETS["secret"], {"token": token})
    return {"location": f"{URL}/{KEY}", **SECRETS}


def _prepare_server(kubernetes: Kubernetes) -> Path:
    """Create the server's directory, DNS name and certificates, and the Secret with their CA."""
    directory = kubernetes.directory / "witness"
    directory.mkdir()
    kubernetes.external_names[HOST] = NODE_ADDRESS
    pki_directory.create(directory / "secure", {"server": (HOST, NODE_ADDRESS)})
    ca = (directory / "secure/ca.crt").read_text()
    _create_secret(kubernetes, SECRETS["caSecret"], {"ca.crt": ca})
    return directory


def _start_server(
    directory: Path, words: Sequence[str], environment: Mapping[str, str], ready_path: str
) -> None:
    """Start a server, and wait until it responds to ``ready_path`` with 200."""
    log_path = directory / "log"
    with log_path.open("ab") as log:
        environment = {"HOME": str(directory), **environment}
        process = subprocess.Popen(words, env=environment, stdout=log, stderr=log)
    context = ssl.create_default_context(cafile=directory / "secure/ca.crt")

    def is_ready() -> bool:
        assert process.poll() is None, f"the witness's server exited: {log_path.read_text()}"
        connection = HTTPSConnection(HOST, PORT, timeout=10, context=context)
        with suppress(OSError), closing(connection):
            connection.request("GET", ready_path)
            return connection.getresponse().status == 200
        return False

    eventually("the witness's server is ready", is_ready)


def _create_secret(kubernetes: Kubernetes, name: str, content: Mapping[str, str]) -> None:
    kubernetes.apply([{"kind": "Secret", "metadata": {"name": name}, "stringData": content}])


def wait_for_redundancy(deployment: Deployment) -> None:
    """Wait until all pods are ready and can use the witness, and one of them may fail."""
    deployment.kubernetes.wait_until_ready()
    nodes = [deployment.node(pod) for pod in deployment.kubernetes.pods()]

    def get(node: NodeProcess, path: str) -> Manifest:
        # DNS may still have a replaced pod's old address, from which no response ever comes.
        with suppress(OSError, HTTPException):
            return dict(json.loads(node.request("GET", path, timeout=2)[2]))
        return {}

    def is_redundant() -> bool:
        states = {(get(node, "/status").get("witness") or {}).get("state") for node in nodes}
        return states == {"ok"} and get(nodes[0], "/cluster").get("fault_tolerance") == 1

    eventually("the witness is ok and a voter may fail", is_redundant)


def lose_each(set_up: Callable[[Kubernetes], Manifest], deployment: Deployment) -> str:
    """Run two pods with a witness, and lose each."""
    started = deployment.install(replicas=2, witness=set_up(deployment.kubernetes))
    wait_for_redundancy(deployment)
    deployment.run_cli("witness", "status")
    failovers = []
    with deployment.clients(pause_seconds=0.05) as clients:
        for ordinal in (0, 1):
            began = time.monotonic()
            with deployment.kubernetes.pending_pods():  # so only the witness can restore writes
                pod = deployment.pod(ordinal)
                pod.delete(0)
                pod.wait_until_gone()
                clients.wait_for_progress()
            failovers.append(f"{time.monotonic() - began:.1f} s")
            wait_for_redundancy(deployment)
    alone = " and ".join(failovers)
    return f"started in {started:.1f} s, one pod serves after {alone}; {deployment.summary}"


KINDS = {"volume": shared_volume, "s3": s3, "cluster": other_cluster}
BY_KIND = {f"witness-{kind}": partial(lose_each, set_up) for kind, set_up in KINDS.items()}
SCENARIOS = Scenarios(BY_KIND)


@SCENARIOS.add
def witness_scale(deployment: Deployment) -> str:
    """Roll two pods with a witness, and scale to three and back."""
    values: Manifest = {"replicas": 2, "witness": shared_volume(deployment.kubernetes)}
    deployment.install(**values)
    wait_for_redundancy(deployment)
    with deployment.clients():
        values["settings"] = {"log-level": "debug"}
        for replicas in (2, 3, 2):
            deployment.upgrade(**values | {"replicas": replicas})
            wait_for_redundancy(deployment)
            assert deployment.status()["witness"]["votes"] == (replicas == 2)
    return str(deployment.summary)
