"""A minimal simulated Kubernetes, with only the features that the chart uses.

A controller thread reconciles the actual state with the desired state after every change.
"""

from __future__ import annotations

import itertools
import subprocess
import threading
import time
from contextlib import contextmanager
from copy import deepcopy
from typing import TYPE_CHECKING, Self

from tests.kubernetes import secrets_api
from tests.kubernetes.controller import StatefulSet
from tests.kubernetes.dns import DOMAIN, DnsServer, resolv_conf
from tests.kubernetes.network import NODE_ADDRESS, Network, ServiceRoute
from tests.kubernetes.pods import Pod
from tests.kubernetes.policies import allowed_ports_of, rules_of
from tests.kubernetes.volumes import Volumes
from tests.waiting import eventually

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping
    from pathlib import Path

    from tests.kubernetes.images import Image
    from tests.kubernetes.volumes import Manifest

NAMESPACE = "default"
# Delay before a Service drops a terminating or unready pod, as endpoint updates take time.
SERVICE_LAG_SECONDS = 0.5
TIMEOUT_SECONDS = 180.0
HOOK = "helm.sh/hook"


class Kubernetes:
    """One namespace of a cluster. Only the images in ``images`` can be run."""

    def __init__(self, directory: Path, images: Mapping[str, Image]) -> None:
        self.directory = directory
        self.images = images
        self.domain = f"{NAMESPACE}.svc.{DOMAIN}"
        self.network = Network()
        self.volumes = Volumes(directory / "volumes", self.find)
        self.sets: dict[str, StatefulSet] = {}
        self.external_names: dict[str, str] = {}  # addresses of servers outside Kubernetes
        self._jobs: list[Pod] = []
        own = {"ports": [{"name": "https", "port": 443, "targetPort": secrets_api.PORT}]}
        self._objects: dict[tuple[str, str], Manifest] = {
            ("Service", secrets_api.SERVICE): {"spec": own}
        }
        self._addresses = {secrets_api.SERVICE: self.network.allocate_service_address()}
        self._numbers = itertools.count()
        self._lock = threading.RLock()
        self._changed = threading.Event()
        self._is_scheduling = True
        self._stopped = threading.Event()
        self._dns = DnsServer(self.resolve)
        # Let this process resolve names as a pod does.
        (directory / "resolv.conf").write_text(resolv_conf(self.domain))
        bind = ("mount", "--bind", directory / "resolv.conf", "/etc/resolv.conf")
        subprocess.run(bind, check=True)
        self.api = secrets_api.SecretsApi(self, directory / "api")
        self._threads = [
            threading.Thread(target=run, daemon=True)
            for run in (self._control, self._update_network)
        ]

    def __enter__(self) -> Self:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        """Kill all pods."""
        self._stopped.set()
        self._changed.set()
        for thread in self._threads:
            thread.join()
        pods = self.pods()
        for pod in pods:
            pod.delete(0)
        for pod in pods:
            pod.wait_until_gone()

    # ----------------------------------------------------------------- operator actions

    def apply(self, manifests: Iterable[Manifest]) -> None:
        """Create or update objects, like ``kubectl apply``."""
        with self._lock:
            for manifest in deepcopy([*manifests]):
                name = manifest["metadata"]["name"]
                self._objects[manifest["kind"], name] = manifest
                if manifest["kind"] == "Service" and name not in self._addresses:
                    self._addresses[name] = self.network.allocate_service_address()
                if manifest["kind"] == "StatefulSet":
                    if name in self.sets:
                        self.sets[name].apply(manifest)
                    else:
                        self.sets[name] = StatefulSet(manifest, self._create, self.volumes.lose)
        self.notify_change()

    def install(self, manifests: Iterable[Manifest], what: str = "install") -> None:
        """Apply manifests as Helm does, running hook jobs to completion before and after."""
        manifests = [*manifests]
        self._run_hooks(manifests, f"pre-{what}")
        self.apply(manifest for manifest in manifests if not _hook(manifest))
        self._run_hooks(manifests, f"post-{what}")

    def upgrade(self, manifests: Iterable[Manifest]) -> None:
        """Apply manifests like ``helm upgrade``."""
        self.install(manifests, "upgrade")

    def scale(self, name: str, replicas: int) -> None:
        """Change the replica count like ``kubectl scale``, which runs no hooks."""
        manifest = deepcopy(self.sets[name].manifest)
        manifest["spec"]["replicas"] = replicas
        self.apply([manifest])

    def evict(self, pod: Pod) -> bool:
        """Evict a pod as ``kubectl drain`` does.

        Return False if the disruption budget forbids it.
        """
        with self._lock:
            for budget in self._all("PodDisruptionBudget").values():
                selected = self._selected(budget["spec"]["selector"]["matchLabels"])
                wanted = sum(each.replicas for each in self.sets.values())
                ready = sum(each.is_ready for each in selected)
                if ready - 1 < wanted - budget["spec"]["maxUnavailable"]:
                    return False
            pod.delete()
            return True

    @contextmanager
    def pending_pods(self) -> Iterator[None]:
        """Replace no pod during the block, as if no host had capacity for one."""
        with self._lock:
            self._is_scheduling = False
        try:
            yield
        finally:
            self._is_scheduling = True
            self.notify_change()

    def run_job(self, manifest: Manifest) -> str:
        """Run a job until it succeeds, and return the name of the successful pod."""
        name, spec = manifest["metadata"]["name"], manifest["spec"]
        log_path = self.directory / "none"
        for attempt in range(spec.get("backoffLimit", 6) + 1):
            pod = deepcopy(spec["template"])
            pod.setdefault("metadata", {})["name"] = f"{name}-{attempt}"
            with self._lock:
                running = self._create(pod)
                self._jobs.append(running)
            running.thread.join(spec.get("activeDeadlineSeconds", TIMEOUT_SECONDS))
            has_succeeded, log_path = running.succeeded, running.log_path
            running.delete(0)
            running.wait_until_gone()
            if has_succeeded:
                return running.name
        raise AssertionError(f"the job {name} failed: {log_path.read_text()[-2000:]}")

    def run_cron_job(self, name: str) -> str:
        """Run a CronJob's job once, and return the name of the successful pod."""
        manifest = deepcopy(self.find("CronJob", name)["spec"]["jobTemplate"])
        manifest |= {"kind": "Job", "metadata": {"name": f"{name}-{next(self._numbers)}"}}
        return self.run_job(manifest)

    def wait_until_ready(self, seconds: float = TIMEOUT_SECONDS) -> None:
        """Wait until all pods exist, are ready and use the newest template."""
        eventually(
            "all pods are ready",
            lambda: all(each.is_ready and each.is_updated for each in self.sets.values()),
            seconds,
        )

    def pods(self) -> list[Pod]:
        """Return all existing pods, including those of jobs."""
        with self._lock:
            self._jobs = [pod for pod in self._jobs if not pod.is_gone]
            return [pod for each in self.sets.values() for pod in each.pods.values()] + self._jobs

    # ----------------------------------------------------------------- used by pods

    def find(self, kind: str, name: str) -> Manifest:
        """Return an object, or raise KeyError."""
        return self._objects[kind, name]

    def services(self) -> list[tuple[str, str, list[Manifest]]]:
        """Return the name, address and ports of each Service that is not headless."""
        return [
            (name, self._addresses[name], manifest["spec"]["ports"])
            for name, manifest in self._all("Service").items()
            if not _is_headless(manifest)
        ]

    def resolve(self, name: str) -> list[str] | None:
        """Resolve a DNS name. Return None if it does not exist."""
        if name in self.external_names:
            return [self.external_names[name]]
        labels = name.removesuffix(f".{self.domain}").split(".")
        service = self._objects.get(("Service", labels[-1]))
        if not name.endswith(f".{self.domain}") or service is None or len(labels) > 2:
            return None
        if len(labels) == 1 and not _is_headless(service):
            return [self._addresses[labels[0]]]
        return [
            pod.address
            for pod in self._endpoints(service)
            if len(labels) == 1 or pod.name == labels[0]
        ] or None

    def notify_change(self) -> None:
        """Wake the controller."""
        self._changed.set()

    def _run_hooks(self, manifests: Iterable[Manifest], when: str) -> None:
        """Apply the hooks of one phase by weight, waiting for each job."""
        for hook in _hooks(manifests, when):
            if hook["kind"] == "Job":
                self.run_job(hook)
            else:
                self.apply([hook])

    # ----------------------------------------------------------------- background threads

    def _control(self) -> None:
        while not self._stopped.is_set():
            self._changed.wait()
            self._changed.clear()
            with self._lock:
                if self._is_scheduling:
                    for each in self.sets.values():
                        each.step()

    def _create(self, manifest: Manifest) -> Pod:
        manifest["metadata"].setdefault("namespace", NAMESPACE)
        manifest["metadata"].setdefault("labels", {})
        return Pod(manifest, self, next(self._numbers))

    def _update_network(self) -> None:
        """Keep Service routes and network policies up to date, with a short lag."""
        last = None
        while not self._stopped.is_set():
            allowed_ports = allowed_ports_of(self._all("NetworkPolicy").values(), self._selected)
            found = [*self._routes()], rules_of(allowed_ports)
            time.sleep(SERVICE_LAG_SECONDS)
            if found != last:
                last = found
                self.network.set_routes(*found)

    def _routes(self) -> Iterator[ServiceRoute]:
        for name, service in self._all("Service").items():
            if _is_headless(service):
                continue
            for port in service["spec"]["ports"]:
                target = port.get("targetPort", port["port"])
                targets = tuple(
                    (pod.address, pod.containers[0].port(target))
                    for pod in self._endpoints(service)
                )
                if name == secrets_api.SERVICE:
                    targets = ((NODE_ADDRESS, target),)
                yield ServiceRoute(self._addresses[name], port["port"], targets)

    def _all(self, kind: str) -> dict[str, Manifest]:
        """Return all objects of a kind, by name."""
        with self._lock:
            return {name: found for (own, name), found in self._objects.items() if own == kind}

    def _endpoints(self, service: Manifest) -> list[Pod]:
        """Return the pods that are endpoints of a Service."""
        include_unready = service["spec"].get("publishNotReadyAddresses", False)
        selector = service["spec"].get("selector")
        return [pod for pod in self._selected(selector or {}) if include_unready or pod.is_ready]

    def _selected(self, labels: Mapping[str, str]) -> list[Pod]:
        wanted = labels.items()
        return [pod for pod in self.pods() if wanted <= pod.manifest["metadata"]["labels"].items()]


def _is_headless(service: Manifest) -> bool:
    return bool(service["spec"].get("clusterIP") == "None")


def _hook(manifest: Manifest) -> str:
    return str(manifest["metadata"].get("annotations", {}).get(HOOK, ""))


def _hooks(manifests: Iterable[Manifest], when: str) -> list[Manifest]:
    found = [manifest for manifest in manifests if when in _hook(manifest).split(",")]
    return sorted(
        found, key=lambda each: int(each["metadata"]["annotations"].get(f"{HOOK}-weight", 0))
    )
