"""Stands in for the node's kubelet, volume provisioner, kube-proxy and DNS server.

One thread for each kind of object keeps a copy up to date. Another compares the copies with the
running pods, and acts on each difference.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from pathlib import Path

from tests.kubernetes.images import Image
from tests.kubernetes.lifecycle import TICK_SECONDS
from tests.kubernetes.pods import Pod
from tests.kubernetes.rendering import Manifest
from tests.kubernetes.services import filters_of, records_of, routes_of
from tests.support.etcd.control_plane_api import Api, ApiError
from tests.support.kubernetes.dns import DnsServer
from tests.support.kubernetes.network import NODE_ADDRESS, Network

NODE = "node"
NODE_HOST = "node.example"  # the name by which pods reach a test's own servers
WATCHED = PODS, CLAIMS, SERVICES, SLICES, POLICIES = (
    "/api/v1/pods",
    "/api/v1/persistentvolumeclaims",
    "/api/v1/services",
    "/apis/discovery.k8s.io/v1/endpointslices",
    "/apis/networking.k8s.io/v1/networkpolicies",
)


class Kubelet:
    """Registers the node and runs its pods. Their logs are in ``directory/NAMESPACE``."""

    def __init__(
        self,
        directory: Path,
        connect: Callable[[], Api],
        network: Network,
        images: Mapping[str, Image],
    ) -> None:
        self.directory, self.network = directory, network
        self.pods: dict[str, Pod] = {}  # by UID
        self._connect, self._images = connect, images
        self._api = connect()
        self._objects: dict[str, list[Manifest]] = {path: [] for path in WATCHED}
        self._reported: dict[str, Manifest] = {}  # the status of each pod that has ever started
        self._records: dict[str, list[str]] = {}
        self._rules: object = None
        self._stopped = threading.Event()
        self._register()
        self._dns = DnsServer(self._records_for)
        for path in WATCHED:
            threading.Thread(target=self._watch, args=(path,), daemon=True).start()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def stop(self) -> None:
        """Stop acting. The watches end with the apiserver."""
        self._stopped.set()
        self._thread.join()
        self._dns.stop()
        self._api.close()

    def _records_for(self, name: str) -> list[str] | None:
        return [NODE_ADDRESS] if name == NODE_HOST else self._records.get(name)

    def _register(self) -> None:
        labels = {"kubernetes.io/hostname": NODE, "topology.kubernetes.io/zone": "a"}
        capacity = {"cpu": "100", "memory": "1Ti", "ephemeral-storage": "1Ti", "pods": "100"}
        node = {"metadata": {"name": NODE, "labels": labels}, "status": {"capacity": capacity}}
        self._api.create("/api/v1/nodes", node)
        default = {"storageclass.kubernetes.io/is-default-class": "true"}
        for metadata, mode in (
            ({"name": "standard", "annotations": default}, "WaitForFirstConsumer"),
            ({"name": "immediate"}, "Immediate"),
        ):
            body = {"metadata": metadata, "provisioner": NODE_HOST, "volumeBindingMode": mode}
            self._api.create("/apis/storage.k8s.io/v1/storageclasses", body)

    def _watch(self, path: str) -> None:
        while not self._stopped.wait(TICK_SECONDS):
            with suppress(ApiError), closing(self._connect()) as api:
                listed = api.get(path)
                self._objects[path] = listed["items"]
                version = listed["metadata"]["resourceVersion"]
                for event, item in api.watch(path, resourceVersion=version):
                    if event != "BOOKMARK":
                        others = [each for each in self._objects[path] if _uid(each) != _uid(item)]
                        self._objects[path] = others if event == "DELETED" else [*others, item]

    def _run(self) -> None:
        while not self._stopped.wait(TICK_SECONDS):
            try:
                self._sync_pods()
                self._sync_network()
                for claim in self._objects[CLAIMS]:
                    self._provision(claim)
            except ApiError as error:  # usually a copy is out of date, so the next round succeeds
                print(f"kubelet: {error}")

    def _sync_pods(self) -> None:
        assigned = {_uid(each): each for each in self._objects[PODS] if "nodeName" in each["spec"]}
        deleted = self.pods.keys() - assigned.keys()
        for uid in deleted:
            self.pods[uid].delete(0)
        for uid in deleted:  # before a successor can use the volumes
            self.pods[uid].join()
            self.network.detach(uid)
            del self.pods[uid]
        for uid, manifest in assigned.items():
            pod = self.pods.get(uid) or self._start(manifest)
            path = "/api/v1/namespaces/{namespace}/pods/{name}".format_map(manifest["metadata"])
            has_ended = not pod.is_alive()
            self._report(pod, path)
            grace_seconds = manifest["metadata"].get("deletionGracePeriodSeconds")
            if grace_seconds is not None:
                pod.delete(grace_seconds)
            if grace_seconds and has_ended:
                options = {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}}
                self._api.request("DELETE", path, options)

    def _start(self, manifest: Manifest) -> Pod:
        manifest["status"]["podIP"] = self.network.attach(_uid(manifest))
        directory = self.directory / manifest["metadata"]["namespace"]
        pod = self.pods[_uid(manifest)] = Pod(manifest, directory, self._connect(), self._images)
        self._sync_network()
        pod.start()
        return pod

    def _report(self, pod: Pod, path: str) -> None:
        uid, status = _uid(pod.manifest), pod.status()
        if status != self._reported.get(uid):
            now = {"lastTransitionTime": time.strftime("%FT%TZ", time.gmtime())}
            dated = status | {"conditions": [each | now for each in status["conditions"]]}
            self._api.patch(f"{path}/status", {"metadata": {"uid": uid}, "status": dated})
            self._reported[uid] = status

    def _sync_network(self) -> None:
        services, slices = self._objects[SERVICES], self._objects[SLICES]
        self._records = records_of(services, slices)
        filters = filters_of(self._objects[POLICIES], self.pods.values())
        rules = list(routes_of(services, slices)), filters
        if rules != self._rules:
            self.network.set_routes(*rules)
            self._rules = rules

    def _provision(self, claim: Manifest) -> None:
        """Create a volume like a new ext4 disk, once the volume controller asks for it."""
        metadata, path = claim["metadata"], self.directory / "volumes" / _uid(claim)
        is_requested = "volume.kubernetes.io/storage-provisioner" in metadata.get("annotations", {})
        if is_requested and not path.exists():
            spec = {key: claim["spec"][key] for key in ("accessModes", "storageClassName")}
            spec["capacity"] = claim["spec"]["resources"]["requests"]
            spec["claimRef"] = {key: metadata[key] for key in ("namespace", "name", "uid")}
            spec["hostPath"] = {"path": str(path)}
            volume = {"metadata": {"name": path.name}, "spec": spec}
            self._api.create("/api/v1/persistentvolumes", volume)
            (path / "lost+found").mkdir(parents=True, mode=0o700)


def _uid(item: Manifest) -> str:
    return str(item["metadata"]["uid"])
