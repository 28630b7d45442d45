"""What every scenario needs: the chart installed in a cluster, and checked client traffic."""

from __future__ import annotations

import ssl
import time
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any, NamedTuple

from tests.cluster.processes import NodeProcess
from tests.kubernetes.clients import PAUSE_SECONDS, Clients
from tests.kubernetes.cluster import NAMESPACE
from tests.kubernetes.rendering import render
from tests.kubernetes.volumes import content_of
from tests.waiting import eventually

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from tests.kubernetes.cluster import Kubernetes
    from tests.kubernetes.pods import Pod

SERVICE = SET = "anchor"
VOLUME = f"data-{SET}-1"  # the second pod's claim


class Scenarios(dict[str, "Callable[[Deployment], str]"]):
    """Scenario functions by name. Each returns a one-line summary."""

    def add(self, scenario: Callable[[Deployment], str]) -> Callable[[Deployment], str]:
        """Register a scenario under its function name. Use as a decorator."""
        self[scenario.__name__.replace("_", "-")] = scenario
        return scenario


class ClientSummary(NamedTuple):
    """What the clients observed during a scenario."""

    seconds: float  # duration
    gap_seconds: float  # longest time that a client went without an acknowledged write
    writes: int

    def __str__(self) -> str:
        return (
            f"longest gap for writers {self.gap_seconds:.1f} s; "
            f"{self.writes:,} writes, nothing lost or stale"
        )


class Deployment:
    """One release of the chart in a cluster."""

    def __init__(self, kubernetes: Kubernetes) -> None:
        self.kubernetes = kubernetes
        self.summary: ClientSummary | None = None

    def install(self, **values: object) -> float:
        """Install the chart and return the seconds until all pods are ready."""
        began = time.monotonic()
        self.kubernetes.install(render(**values))
        self.kubernetes.wait_until_ready()
        return time.monotonic() - began

    def upgrade(self, **values: object) -> float:
        """Upgrade the chart and return the seconds until all pods are updated and ready."""
        began = time.monotonic()
        self.begin_upgrade(**values)
        self.kubernetes.wait_until_ready()
        return time.monotonic() - began

    def begin_upgrade(self, **values: object) -> None:
        """Run ``helm upgrade`` without waiting for the pods."""
        before = self.kubernetes.sets[SET].replicas  # Helm would look that up in the cluster
        self.kubernetes.upgrade(render(replicasBefore=before, **values))

    @contextmanager
    def clients(self, pause_seconds: float = PAUSE_SECONDS) -> Iterator[Clients]:
        """Run clients during the block, then check their progress and their results."""
        with Clients(self._connect(SERVICE), pause_seconds) as clients:
            clients.wait_for_progress()
            began = time.monotonic()
            yield clients
            clients.wait_for_progress()
            seconds = time.monotonic() - began
        violations = clients.violations()
        assert not violations, "\n".join(violations[:3])
        self.summary = ClientSummary(seconds, clients.longest_gap(began), clients.writes())

    def pod(self, ordinal: int) -> Pod:
        """Return the pod with this ordinal, waiting until it exists."""
        pods = self.kubernetes.sets[SET].pods
        return eventually(f"there is {SET}-{ordinal}", lambda: pods.get(ordinal))

    def recreate(self, ordinal: int) -> None:
        """Kill a pod and wait until its replacement exists."""
        before = self.pod(ordinal)
        before.delete(0)
        eventually("there is a new one", lambda: self.pod(ordinal) is not before)

    def node(self, pod: Pod) -> NodeProcess:
        """Return a handle for sending requests to a pod's node."""
        return self._connect(f"{pod.name}.{SET}-peers")

    def _connect(self, name: str) -> NodeProcess:
        """Return a handle for a DNS name, with the admin token if the chart created one."""
        directory = self.kubernetes.directory / name
        found = NodeProcess(name, (7001, 8001), directory, [], host=f"{name}.{NAMESPACE}.svc")
        with suppress(KeyError):
            secret = content_of(self.kubernetes.find("Secret", f"{SET}-secure"))
            found.tls_context = ssl.create_default_context(cadata=secret["ca.crt"].decode())
            found.token = secret["admin.token"].decode().strip()
        return found

    def run_cli(self, *words: str) -> str:
        """Run a subcommand in the first pod, like ``kubectl exec``, and return its output."""
        result = self.pod(0).containers[0].run_command("anchor", *words)
        assert result.returncode == 0, f"{' '.join(words)}: {result.stderr}"
        return result.stdout

    def members(self) -> set[str]:
        """Return the member IDs that the first pod reports."""
        status = self.status()
        return {status["node_id"], *(peer["id"] for peer in status["peers"])}

    def status(self) -> dict[str, Any]:
        """Return the first pod's status."""
        return eventually("the first pod responds", self.node(self.pod(0)).status)

    def leader(self) -> Pod:
        """Return the leader's pod."""
        return self.pod(int(self.status()["leader_id"].removeprefix(f"{SET}-")))
