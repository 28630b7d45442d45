"""A simulated pod: a network namespace, volumes and containers."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Protocol

from tests.kubernetes.dns import resolv_conf
from tests.kubernetes.kubelet import GRACE_SECONDS, Container
from tests.kubernetes.network import NODE_ADDRESS
from tests.waiting import eventually

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from tests.kubernetes.images import Image
    from tests.kubernetes.network import Network
    from tests.kubernetes.secrets_api import SecretsApi
    from tests.kubernetes.volumes import Manifest, Volumes


class ClusterContext(Protocol):
    """What a pod needs from its cluster."""

    directory: Path
    network: Network
    volumes: Volumes
    images: Mapping[str, Image]
    domain: str  # of the namespace: NAMESPACE.svc.cluster.local
    api: SecretsApi

    def find(self, kind: str, name: str) -> Manifest:
        """Return an object, or raise KeyError."""

    def services(self) -> list[tuple[str, str, list[Manifest]]]:
        """Return the name, address and ports of each Service that is not headless."""

    def notify_change(self) -> None:
        """Notify the controller that a pod's state changed."""


class Pod:
    """One pod, from creation to deletion. A replacement is a new object with the same name."""

    def __init__(self, manifest: Manifest, cluster: ClusterContext, number: int) -> None:
        self.manifest = manifest
        self.name: str = manifest["metadata"]["name"]
        self.cluster = cluster
        self.directory = cluster.directory / "pods" / f"{self.name}-{number}"
        self.log_path = cluster.directory / f"{self.name}.log"
        self.is_terminating = False
        self._is_lost = False
        self.is_gone = False
        self.address = cluster.network.attach(self.name)
        manifest["status"] = {"podIP": self.address, "hostIP": NODE_ADDRESS}
        self._write_files()
        self.mounts = cluster.volumes.prepare(manifest, self.directory / "volumes")
        self.containers = [
            Container(self, requested) for requested in manifest["spec"]["containers"]
        ]
        self._init_containers = [
            Container(self, requested, is_init=True)
            for requested in manifest["spec"].get("initContainers", ())
        ]
        self.thread = threading.Thread(target=self._run, name=self.name, daemon=True)
        self.thread.start()

    @property
    def is_ready(self) -> bool:
        """Whether Kubernetes considers the pod ready."""
        is_ready = self._is_lost or all(container.is_ready for container in self.containers)
        return is_ready and not self.is_terminating

    @property
    def succeeded(self) -> bool | None:
        """Whether all containers exited with 0, or None while one is still running."""
        codes = [container.exit_code for container in self.containers]
        return None if None in codes else not any(codes)

    def delete(self, grace_seconds: float | None = None) -> None:
        """Start deleting the pod: mark it unready, stop it, and kill it after the grace period.

        Returns immediately. A grace period of 0 kills the containers at once.
        """
        if not self.is_terminating:
            self.is_terminating = True
            self.cluster.notify_change()
            threading.Thread(target=self._terminate, args=(grace_seconds,), daemon=True).start()

    def lose_power(self) -> None:
        """Simulate a power failure of the host. The pod appears unchanged until it is deleted.

        A real cluster notices after 40 seconds, and does not replace the pod until an operator
        intervenes.
        """
        self._is_lost = self.is_ready
        self.cluster.network.disconnect(self.name)
        for container in self.containers:
            container.terminate(0)

    def wait_until_gone(self) -> None:
        """Wait until the pod is deleted."""
        eventually(f"{self.name} is gone", lambda: self.is_gone)

    def _write_files(self) -> None:
        self.directory.mkdir(parents=True)
        domain, spec = self.cluster.domain, self.manifest["spec"]
        names = [self.name]
        if "subdomain" in spec:
            names.insert(0, f"{self.name}.{spec['subdomain']}.{domain}")
        hosts = f"127.0.0.1 localhost\n::1 localhost\n{self.address} {' '.join(names)}\n"
        (self.directory / "hosts").write_text(hosts)
        (self.directory / "hostname").write_text(f"{self.name}\n")
        (self.directory / "resolv.conf").write_text(resolv_conf(domain))
        account = spec.get("serviceAccountName", "default")
        namespace = self.manifest["metadata"]["namespace"]
        self.cluster.api.write_service_account(account, namespace, self.directory / "account")

    def _run(self) -> None:
        for container in self._init_containers:
            container.run()
            if container.exit_code:  # a failed init container fails the pod
                self.containers = [container]
                return
        threads = [threading.Thread(target=each.run, daemon=True) for each in self.containers]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        self.cluster.notify_change()

    def _terminate(self, grace_seconds: float | None) -> None:
        if grace_seconds is None:
            requested = self.manifest["spec"].get("terminationGracePeriodSeconds")
            grace_seconds = GRACE_SECONDS if requested is None else requested
        containers = self._init_containers + self.containers
        threads = [
            threading.Thread(target=each.terminate, args=(grace_seconds,)) for each in containers
        ]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        self.thread.join()
        self.cluster.network.detach(self.name)
        self.is_gone = True
        self.cluster.notify_change()
