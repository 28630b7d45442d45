"""A simulated StatefulSet controller.

- ``Parallel`` creates and deletes pods all at once. ``OrderedReady`` handles one at a time, after
  all lower ordinals are ready. Neither policy affects updates.
- A rolling update recreates pods from the highest ordinal down, each after all higher ones are
  ready. A pod that the update has not reached is recreated from the old template.
- Scaling down keeps the claims, unless the retention policy says otherwise.
"""

from __future__ import annotations

import hashlib
import json
from copy import deepcopy
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.kubernetes.pods import Pod
    from tests.kubernetes.volumes import Manifest

REVISION = "controller-revision-hash"


class StatefulSet:
    """Manages the pods of one StatefulSet. ``create`` starts a pod, ``lose`` deletes a claim."""

    def __init__(
        self, manifest: Manifest, create: Callable[[Manifest], Pod], lose: Callable[[str], None]
    ) -> None:
        self.pods: dict[int, Pod] = {}
        self.manifest = manifest
        self._previous = manifest  # the manifest for pods that the update has not reached,
        self._reached = 0  # namely those below this ordinal
        self._create = create
        self._lose = lose

    def apply(self, manifest: Manifest) -> None:
        """Set the desired state."""
        if revision_of(manifest) != revision_of(self.manifest):
            if self.is_updated:
                self._previous = self.manifest
            self._reached = len(self.pods)
        self.manifest = manifest

    @property
    def replicas(self) -> int:
        """The desired number of pods."""
        return int(self.manifest["spec"].get("replicas", 1))

    @property
    def is_ready(self) -> bool:
        """Whether exactly the desired pods exist and all are ready."""
        return sorted(self.pods) == [*range(self.replicas)] and all(
            pod.is_ready for pod in self.pods.values()
        )

    @property
    def is_updated(self) -> bool:
        """Whether every pod uses the newest template."""
        wanted = revision_of(self.manifest)
        return all(self._revision(pod) == wanted for pod in self.pods.values())

    def step(self) -> None:
        """Take the next reconciliation step. Call it whenever a pod's state changes."""
        self._remove_deleted_pods()
        in_order = self.manifest["spec"].get("podManagementPolicy", "OrderedReady") != "Parallel"
        for ordinal in range(self.replicas):
            if ordinal not in self.pods:
                self.pods[ordinal] = self._create(pod_of(self._manifest_for(ordinal), ordinal))
            if in_order and not self.pods[ordinal].is_ready:
                return
        for ordinal in sorted(self.pods, reverse=True)[: -self.replicas or None]:
            self.pods[ordinal].delete()
            if in_order:
                return
        self._update()

    def _remove_deleted_pods(self) -> None:
        kept = self.manifest["spec"].get("persistentVolumeClaimRetentionPolicy", {})
        for ordinal, pod in list(self.pods.items()):
            if pod.is_gone:
                del self.pods[ordinal]
                if ordinal >= self.replicas and kept.get("whenScaled") == "Delete":
                    for template in self.manifest["spec"].get("volumeClaimTemplates", ()):
                        self._lose(claim_of(template, pod.name))

    def _update(self) -> None:
        """Delete the highest outdated pod, if all pods above it are ready."""
        strategy = self.manifest["spec"].get("updateStrategy", {})
        if strategy.get("type", "RollingUpdate") != "RollingUpdate":
            return
        first = strategy.get("rollingUpdate", {}).get("partition", 0)
        wanted = revision_of(self.manifest)
        for ordinal in range(self.replicas - 1, first - 1, -1):
            pod = self.pods[ordinal]
            if self._revision(pod) != wanted:
                self._reached = min(self._reached, ordinal)
                pod.delete()
                return
            if not pod.is_ready:
                return

    def _manifest_for(self, ordinal: int) -> Manifest:
        """Return the manifest for a new pod: the newest one once the update has reached it."""
        return self.manifest if ordinal >= self._reached else self._previous

    @staticmethod
    def _revision(pod: Pod) -> str:
        return str(pod.manifest["metadata"]["labels"][REVISION])


def revision_of(manifest: Manifest) -> str:
    """Return a hash of the pod template. Only a template change recreates pods."""
    template = json.dumps(manifest["spec"]["template"], sort_keys=True)
    return hashlib.sha256(template.encode()).hexdigest()[:10]


def claim_of(template: Manifest, pod_name: str) -> str:
    """Return the name of a pod's claim for a volume claim template."""
    return f"{template['metadata']['name']}-{pod_name}"


def pod_of(manifest: Manifest, ordinal: int) -> Manifest:
    """Build the manifest of one pod."""
    pod: Manifest = deepcopy(manifest["spec"]["template"])
    name = f"{manifest['metadata']['name']}-{ordinal}"
    metadata, spec = pod.setdefault("metadata", {}), pod["spec"]
    metadata |= {"name": name, "namespace": manifest["metadata"].get("namespace", "default")}
    metadata["labels"] = {
        **metadata.get("labels", {}),
        "statefulset.kubernetes.io/pod-name": name,
        "apps.kubernetes.io/pod-index": str(ordinal),
        REVISION: revision_of(manifest),
    }
    spec |= {"hostname": name, "subdomain": manifest["spec"]["serviceName"]}
    templates = manifest["spec"].get("volumeClaimTemplates", ())
    claimed = {
        template["metadata"]["name"]: {
            "name": template["metadata"]["name"],
            "persistentVolumeClaim": {"claimName": claim_of(template, name)},
        }
        for template in templates
    }
    others = [volume for volume in spec.get("volumes", ()) if volume["name"] not in claimed]
    spec["volumes"] = [*others, *claimed.values()]
    return pod
