"""Runs one pod: its init containers in order, its sidecars, and its one main container."""

from __future__ import annotations

import subprocess
import threading
import time
from collections.abc import Mapping
from contextlib import ExitStack, closing
from pathlib import Path

from tests.kubernetes.images import Image
from tests.kubernetes.lifecycle import TICK_SECONDS, Lifecycle
from tests.kubernetes.programs import DIE_WITH_PARENT
from tests.kubernetes.rendering import Manifest
from tests.kubernetes.specification import Specification
from tests.support.etcd.control_plane_api import Api, ApiError
from tests.support.kubernetes.container import Container


class Pod(threading.Thread):
    """Runs a pod until its containers have finished or it is deleted."""

    def __init__(
        self, manifest: Manifest, directory: Path, api: Api, images: Mapping[str, Image]
    ) -> None:
        super().__init__(name=manifest["metadata"]["name"], daemon=True)
        self.manifest, self._spec = manifest, manifest["spec"]
        self.address: str = manifest["status"]["podIP"]
        self.log_path = directory / f"{self.name}.log"
        self.directory = directory / manifest["metadata"]["uid"]
        self.directory.mkdir(parents=True)
        self._api, self._images, self._preparing = api, images, threading.Lock()
        self._shared_processes = self._outcome = ""
        self._deleted_at = self._deadline = 0.0
        self._init = [Lifecycle(self, each) for each in self._spec.get("initContainers", ())]
        (self.main,) = (Lifecycle(self, each) for each in self._spec["containers"])

    def status(self) -> Manifest:
        """Return the fields of the pod's status that controllers and Helm read."""
        container = {key: self.main.manifest[key] for key in ("name", "image")}
        container |= {"ready": self.main.is_ready, "restartCount": self.main.restarts}
        return {
            "phase": self._outcome or ("Running" if self.main.has_run else "Pending"),
            "podIP": self.address,
            "conditions": [{"type": "Ready", "status": str(container["ready"])}],
            "containerStatuses": [container],
        }

    def delete(self, grace_seconds: float) -> None:
        """Start to stop the pod, or shorten its grace period. Its sidecars stop last."""
        self._deleted_at = self._deleted_at or time.monotonic()
        self._deadline = self._deleted_at + grace_seconds
        for each in (*self._init, self.main):
            if not each.is_sidecar:
                each.stop()

    @property
    def is_overdue(self) -> bool:
        """Whether the pod was deleted, and its grace period is over."""
        return 0 < self._deadline <= time.monotonic()

    def run(self) -> None:
        """Start each container once the previous one has succeeded or, as a sidecar, started."""
        with ExitStack() as cleanup:
            if self._spec.get("shareProcessNamespace"):
                self._share_processes(cleanup)
            containers = *self._init, self.main
            has_succeeded = all(self._run_container(each, cleanup) for each in containers)
        self._outcome = "Succeeded" if has_succeeded else "Failed"

    def _run_container(self, container: Lifecycle, cleanup: ExitStack) -> bool:
        policy = self._spec["restartPolicy"]
        if container is self.main:
            return container.run(policy)
        if not container.is_sidecar:
            return container.run("Never" if policy == "Never" else "OnFailure")
        thread = threading.Thread(target=container.run, args=("Always",), daemon=True)
        thread.start()
        cleanup.callback(thread.join)
        cleanup.callback(container.stop)
        while not (container.has_started or self._deleted_at):
            time.sleep(TICK_SECONDS)
        return container.has_started

    def _share_processes(self, cleanup: ExitStack) -> None:
        """Hold a PID namespace open, as the pause container does."""
        command = [*DIE_WITH_PARENT, "unshare", "--pid", "--kill-child", "sh", "-c", "echo; cat"]
        pause = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        cleanup.enter_context(pause)  # It ends when its input is closed.
        assert pause.stdout
        pause.stdout.readline()
        self._shared_processes = f"/proc/{pause.pid}/ns/pid_for_children"

    def prepare(self, container: Manifest) -> Container | None:
        """Return None if the image or a referenced object does not exist yet."""
        specification = Specification(self.manifest, self.directory, self._api)
        with self._preparing, closing(self._api):
            try:
                prepared = specification.prepare(container, self._images[container["image"]])
            except (ApiError, KeyError) as error:
                self.log(f"waiting for {error}")
                return None
        return prepared._replace(processes=self._shared_processes)

    def log(self, message: str) -> None:
        """Add a line of the kubelet to the log that all containers share."""
        with self.log_path.open("a") as log:
            print(f"kubelet: {message}", file=log)
