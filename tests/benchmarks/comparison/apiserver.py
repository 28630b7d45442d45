"""The stores' CPU time per object that a real kube-apiserver creates."""

from __future__ import annotations

import secrets
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path

from tests.benchmarks.comparison.client import LoadError
from tests.benchmarks.comparison.clusters import Cluster, running
from tests.benchmarks.comparison.results import Row, Samples
from tests.benchmarks.comparison.runs import Plan, alternating, hooked
from tests.support.etcd.components import APISERVER, ControlPlane
from tests.support.etcd.kubeadm import create_certificates, program

CLIENTS = (1, 16)
DATA_BYTES = 2048


def fetch_programs() -> None:
    """Fetch Kubernetes, which is impossible once a cluster has run."""
    program(APISERVER)


def apiserver(plan: Plan) -> Iterator[Row]:
    """Create ConfigMaps through an apiserver per store. Its watch cache receives every object."""
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        clusters, planes = stack.enter_context(running(plan.stores)), {}
        create_certificates(directory / "pki", "benchmark", None)
        for number, cluster in enumerate(clusters):
            servers = ",".join(f"http://{endpoint}" for endpoint in cluster.endpoints())
            flag = f"--etcd-servers={servers}"
            plane = ControlPlane(directory / str(number), directory / "pki", flag)
            planes[cluster] = stack.enter_context(plane)
            plane.start_apiserver()
        for clients in [plan.sizes["clients"]] if "clients" in plan.sizes else CLIENTS:
            samples: Samples = {cluster.name: [] for cluster in clusters}
            for cluster in alternating(clusters, plan.runs):
                samples[cluster.name].append(_run(plan, cluster, planes[cluster], clients))
            yield Row(f"create-{clients}", "Create a ConfigMap", clients, samples)


def _run(plan: Plan, cluster: Cluster, plane: ControlPlane, clients: int) -> dict[str, float]:
    namespace = f"run-{secrets.token_hex(4)}"
    path = f"/api/v1/namespaces/{namespace}/configmaps"
    size = plan.sizes.get("value_bytes", DATA_BYTES)

    def create_until(deadline: float) -> list[float]:
        latencies = []
        with closing(plane.connect()) as api:
            while (start := time.monotonic()) < deadline:
                data = {"text": secrets.token_hex(size // 4).ljust(size, "x")}
                api.request(
                    "POST", path, {"metadata": {"name": secrets.token_hex(8)}, "data": data}
                )
                latencies.append(time.monotonic() - start)
        return latencies

    plane.api.create("/api/v1/namespaces", {"metadata": {"name": namespace}})
    warm_up = create_until(time.monotonic() + plan.seconds / 10)
    cluster.settle()
    with hooked(plan, cluster), ThreadPoolExecutor(clients) as pool:
        cpu, began = cluster.cpu_seconds(), time.monotonic()
        by_client = pool.map(create_until, [began + plan.seconds] * clients)
        latencies = sorted(latency for each in by_client for latency in each)
        seconds = time.monotonic() - began
        cluster.settle()
        cpu = cluster.cpu_seconds() - cpu
    listed = plane.api.get(path, limit=1)
    stored = len(listed["items"]) + listed["metadata"].get("remainingItemCount", 0)
    if stored != (created := len(warm_up) + len(latencies)):
        raise LoadError(f"{cluster.name} holds {stored} ConfigMaps, but {created} were created")
    return {
        "rate": len(latencies) / seconds,
        "cpu_us": 1e6 * cpu / len(latencies),
        "p99_ms": 1000 * latencies[int(0.99 * len(latencies))],
    }
