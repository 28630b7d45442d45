"""What a test does in its namespace: Helm, kubectl, requests to the nodes, and faults."""

from __future__ import annotations

import json
import os
import secrets
import ssl
from base64 import b64decode
from contextlib import closing, contextmanager, suppress
from http.client import HTTPException
from typing import TYPE_CHECKING, Any

from tests.kubernetes import programs
from tests.kubernetes.clients import Clients
from tests.kubernetes.kubelet import NODE
from tests.kubernetes.programs import CommandError
from tests.kubernetes.rendering import CHART, NAME
from tests.support.cluster.processes import NodeProcess
from tests.support.etcd.control_plane_api import ApiError
from tests.support.waiting import eventually

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from pathlib import Path

    from tests.kubernetes.control_plane import ControlPlane
    from tests.kubernetes.pods import Pod
    from tests.kubernetes.rendering import Manifest

__all__ = ["CommandError", "Kubernetes"]

CUSTOM_RESOURCE_GROUPS = ("cert-manager.io/", "monitoring.coreos.com/")


class Kubernetes:
    """A new namespace. Commands return their standard output, or raise CommandError."""

    def __init__(self, plane: ControlPlane) -> None:
        self._plane, self._kubelet = plane, plane.kubelet
        self.namespace = f"test-{secrets.token_hex(3)}"
        self._prefix = f"/api/v1/namespaces/{self.namespace}"
        self.directory = plane.kubelet.directory / self.namespace
        self.directory.mkdir()
        self.environment = {
            "PATH": f"{programs.helm().parent}:{programs.kubectl().parent}:{os.environ['PATH']}",
            "HOME": str(plane.kubelet.directory),
            "KUBECONFIG": str(plane.write_kubeconfig(self.namespace)),
            "GOGC": "400",
        }
        self._request("POST", "/api/v1/namespaces", {"metadata": {"name": self.namespace}})
        accounts = f"{self._prefix}/serviceaccounts"
        eventually("pods are admitted", lambda: self._request("GET", accounts)["items"])

    def close(self) -> None:
        """Delete the namespace and kill its pods. Print their logs, for a failed test's report."""
        for event in self._request("GET", f"{self._prefix}/events")["items"]:
            if event["type"] == "Warning":
                print(f"{event['involvedObject']['name']}: {event['message']}")
        for path in sorted(self.directory.glob("*.log")):
            print(f"--- {path}\n{path.read_text(errors='replace')[-4000:]}")
        self._request("DELETE", self._prefix)
        self._request("DELETE", f"{self._prefix}/pods", {"gracePeriodSeconds": 0})
        eventually("all pods have stopped", lambda: not self._kubelet.pods)

    def _request(self, method: str, path: str, body: Manifest | None = None) -> Manifest:
        with closing(self._plane.connect()) as api:
            return dict(json.loads(api.request(method, path, body)))

    # Helm and kubectl

    def helm(self, *words: str | Path, stdin: str = "") -> str:
        """Run Helm."""
        return programs.run("helm", *words, stdin=stdin, environment=self.environment)

    def kubectl(self, *words: str | Path, stdin: str = "") -> str:
        """Run kubectl. Its ``exec``, ``logs`` and ``port-forward`` would need a real kubelet."""
        return programs.run("kubectl", *words, stdin=stdin, environment=self.environment)

    def install(self, *flags: str, chart: Path = CHART, wait: bool = True, **values: Any) -> str:
        """Install the release ``anchor`` with these values, by default without TLS."""
        return self._release("install", chart, flags, {"secure": False} | values, wait=wait)

    def upgrade(self, *flags: str, chart: Path = CHART, wait: bool = True, **values: Any) -> str:
        """Upgrade the release. Without any values, Helm reuses the previous ones."""
        if values and "--reuse-values" not in flags:
            values = {"secure": False} | values
        return self._release("upgrade", chart, flags, values, wait=wait)

    def _release(
        self, action: str, chart: Path, flags: Iterable[str], values: Manifest, *, wait: bool
    ) -> str:
        flags = ["--wait", *flags] if wait else flags
        return self.helm(action, NAME, chart, "--values=-", *flags, stdin=json.dumps(values))

    def apply(self, *manifests: Manifest) -> None:
        """Create or update objects."""
        self.kubectl("apply", "--filename=-", stdin="\n".join(map(json.dumps, manifests)))

    def validate(self, manifests: Iterable[Manifest]) -> None:
        """Have the apiserver check objects without storing them. Custom resources are skipped."""
        known = (m for m in manifests if not m["apiVersion"].startswith(CUSTOM_RESOURCE_GROUPS))
        text = "\n".join(dict.fromkeys(map(json.dumps, known)))
        self.kubectl("create", "--dry-run=server", "--validate=strict", "--filename=-", stdin=text)

    def get(self, *words: str) -> Manifest:
        """Return an object such as ``statefulset/anchor``, or a list such as ``pods``."""
        return dict(json.loads(self.kubectl("get", *words, "--output=json")))

    def wait_until_ready(self, name: str = NAME) -> None:
        """Wait until a StatefulSet has exactly its pods, and all are updated and ready."""
        path = f"/apis/apps/v1/namespaces/{self.namespace}/statefulsets/{name}"

        def is_ready() -> bool:
            found = self._request("GET", path)
            status, wanted = found["status"], found["spec"]["replicas"]
            counts = {status.get(n, 0) for n in ("replicas", "readyReplicas", "updatedReplicas")}
            is_current = status.get("observedGeneration") == found["metadata"]["generation"]
            # The controller may not have seen a deletion yet.
            pods = (self.is_ready(f"{name}-{ordinal}") for ordinal in range(wanted))
            return is_current and counts == {wanted} and all(pods)

        eventually(f"{name} is ready", is_ready, poll_seconds=0.5)

    # Pods

    def is_ready(self, pod: str) -> bool:
        """Return whether a pod exists, is ready, and is not being deleted."""
        with suppress(ApiError):
            found = self._request("GET", f"{self._prefix}/pods/{pod}")
            is_ready = any(each["ready"] for each in found["status"].get("containerStatuses", ()))
            return is_ready and "deletionTimestamp" not in found["metadata"]
        return False

    def execute(self, pod: str, *command: str) -> str:
        """Do what ``kubectl exec`` does."""
        return programs.run(*self.exec_prefix(pod), *command)

    def exec_prefix(self, pod: str) -> list[str]:
        """Return the words that run a command in a pod's main container."""
        return self._pod(pod).main.exec_prefix()

    def anchor(self, *words: str, pod: str = "anchor-0") -> str:
        """Run a subcommand in a pod."""
        return self.execute(pod, "anchor", *words)

    def logs(self, pattern: str) -> str:
        """Return the logs of all pods, past and present, whose names match a glob."""
        paths = sorted(self.directory.glob(f"{pattern}.log"))
        return "".join(path.read_text(errors="replace") for path in paths)

    def volume(self, claim: str) -> Path:
        """Return the directory behind a bound claim."""
        name: str = self.get("pvc", claim)["spec"]["volumeName"]
        return self._kubelet.directory / "volumes" / name

    def pod_volume(self, pod: str, pattern: str) -> Path:
        """Return the directory behind a pod's own volume, whose name matches a glob."""
        (path,) = (self._pod(pod).directory / "volumes").glob(pattern)
        return path

    def kill(self, *pods: str) -> None:
        """Delete pods without a grace period, and wait until their processes are gone."""
        running = [self._pod(pod) for pod in pods]
        for pod in pods:
            self._request("DELETE", f"{self._prefix}/pods/{pod}", {"gracePeriodSeconds": 0})
        for each in running:
            each.join()

    def disconnect(self, pod: str) -> None:
        """Drop a pod's packets, as if its host had lost power."""
        self._kubelet.network.disconnect(self._pod(pod).manifest["metadata"]["uid"])

    @contextmanager
    def pending_pods(self) -> Iterator[None]:
        """Keep new pods from being scheduled."""
        self.kubectl("cordon", NODE)
        try:
            yield
        finally:
            self.kubectl("uncordon", NODE)

    def schedule(self, pod: str) -> None:
        """Assign a pending pod to the node, as the scheduler would."""
        eventually(f"{pod} exists", lambda: self.kubectl("get", "pod", pod, "--ignore-not-found"))
        target = {"kind": "Node", "name": NODE}
        binding = {"apiVersion": "v1", "kind": "Binding", "metadata": {"name": pod}}
        self.kubectl("create", "--filename=-", stdin=json.dumps(binding | {"target": target}))

    def _pod(self, name: str) -> Pod:
        for pod in list(self._kubelet.pods.values()):
            if pod.name == name:
                return pod
        raise CommandError(f"there is no pod {name}")

    # Requests to the nodes

    def status(self, pod: str = "anchor-0", path: str = "/status") -> Manifest:
        """Wait until a pod responds, and return the document."""
        node = self._connect(f"{pod}.{pod.rpartition('-')[0]}-peers")

        def fetch() -> Manifest | None:
            # DNS may still have a replaced pod's address, from which no response ever comes.
            with suppress(OSError, HTTPException):
                return dict(json.loads(node.request("GET", path, timeout=5)[2]))
            return None

        return eventually(f"{pod} responds", fetch)

    def members(self, pod: str = "anchor-0") -> set[str]:
        """Return the member IDs that a pod reports."""
        status = self.status(pod)
        return {status["node_id"], *(peer["id"] for peer in status["peers"])}

    @contextmanager
    def clients(self) -> Iterator[Clients]:
        """Run clients during the block, then check their progress and their results."""
        with Clients(self._connect(NAME)) as clients:
            clients.wait_for_progress()
            yield clients
            clients.wait_for_progress()
        violations = clients.violations()
        assert not violations, "\n".join(violations[:3])

    def _connect(self, name: str) -> NodeProcess:
        """Return a handle for a DNS name, with the admin token if the chart has created one."""
        host = f"{name}.{self.namespace}.svc"
        node = NodeProcess(name, (7001, 8001), self.directory / name, [], host=host)
        with suppress(ApiError):
            data = self._request("GET", f"{self._prefix}/secrets/{NAME}-secure")["data"]
            node.tls_context = ssl.create_default_context(cadata=b64decode(data["ca.crt"]).decode())
            node.token = b64decode(data["admin.token"]).decode().strip()
        return node
