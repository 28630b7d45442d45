"""Runs one pod: starts, probes, restarts and stops its containers."""

from __future__ import annotations

import json
import os
import shutil
import signal
import ssl
import subprocess
import sys
import threading
import time
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from typing import TYPE_CHECKING

from tests.cluster.processes import HttpsConnection, children_of
from tests.etcd.control_plane.api import ApiError
from tests.kubernetes import container as launcher
from tests.kubernetes.programs import DIE_WITH_PARENT, CommandError, run
from tests.kubernetes.specification import Specification

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from tests.etcd.control_plane.api import Api
    from tests.kubernetes.images import Image
    from tests.kubernetes.rendering import Manifest

TICK_SECONDS = 0.2
BACK_OFF_SECONDS = 10.0  # from the second restart on; a real kubelet doubles it each time
PROBE_TIMEOUT_SECONDS = 10.0  # more than a manifest allows, because the machine may be busy


class Pod(threading.Thread):
    """Runs a pod's containers in sequence, so sidecars are not supported."""

    def __init__(
        self, manifest: Manifest, directory: Path, api: Api, images: Mapping[str, Image]
    ) -> None:
        super().__init__(name=manifest["metadata"]["name"], daemon=True)
        self.manifest, self._spec = manifest, manifest["spec"]
        self.address: str = manifest["status"]["podIP"]
        self._log_path = directory / f"{self.name}.log"
        self._directory = directory / manifest["metadata"]["uid"]
        self._directory.mkdir(parents=True)
        self._api, self._images = api, images
        self._phase, self._is_ready, self._restarts = "Pending", False, 0
        self._running: tuple[subprocess.Popen[bytes], launcher.Container] | None = None
        self._deleted = threading.Event()
        self._deleted_at = self._grace_seconds = 0.0

    def status(self) -> Manifest:
        """Return the fields of the pod's status that controllers and Helm read."""
        container = {key: self._spec["containers"][0][key] for key in ("name", "image")}
        container |= {"ready": self._is_ready, "restartCount": self._restarts}
        return {
            "phase": self._phase,
            "podIP": self.address,
            "conditions": [{"type": "Ready", "status": str(self._is_ready)}],
            "containerStatuses": [container],
        }

    def delete(self, grace_seconds: float) -> None:
        """Start to stop the pod, or shorten its grace period."""
        self._deleted_at = self._deleted_at or time.monotonic()
        self._grace_seconds = grace_seconds
        self._deleted.set()

    def execute(self, *command: str) -> str:
        """Run a command in the running container, or raise CommandError."""
        if not self._running or not (pid := self._first_process()):
            raise CommandError(f"{self.name} is not running")
        _, container = self._running
        nsenter = [str(shutil.which("nsenter")), f"--target={pid}", "--all"]
        nsenter += [f"--setuid={container.user}", f"--setgid={container.group}"]
        return run(*nsenter, *command, environment=container.environment)

    def run(self) -> None:
        """Run the containers until they have finished or the pod is deleted."""
        containers = self._spec.get("initContainers", []) + self._spec["containers"]
        self._phase = "Succeeded" if all(map(self._run_with_restarts, containers)) else "Failed"

    def _run_with_restarts(self, container: Manifest) -> bool:
        policy, is_main = self._spec["restartPolicy"], container in self._spec["containers"]
        while prepared := self._prepare(container):
            self._phase = "Running" if is_main else "Pending"
            code = self._run_once(container, prepared)
            self._log(f"{container['name']} exited with {code}")
            runs_forever = is_main and policy == "Always"
            if policy == "Never" or (code == 0 and not runs_forever):
                return code == 0
            if not self._deleted.wait(BACK_OFF_SECONDS if self._restarts else 0):
                self._restarts += 1
        return False

    def _prepare(self, container: Manifest) -> launcher.Container | None:
        """Wait for the image and the referenced objects. Return None if the pod is deleted."""
        specification = Specification(self.manifest, self._directory, self._api)
        with closing(self._api):
            while not self._deleted.is_set():
                try:
                    return specification.prepare(container, self._images[container["image"]])
                except (ApiError, KeyError) as error:
                    self._log(f"waiting for {error}")
                    self._deleted.wait(2)
        return None

    def _run_once(self, container: Manifest, prepared: launcher.Container) -> int:
        file = self._directory / "container.json"
        file.write_text(json.dumps(prepared._asdict()))
        command = [*DIE_WITH_PARENT, sys.executable, "-IS", launcher.__file__, str(file)]
        with self._log_path.open("ab") as log:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self._running = process, prepared
        exited = threading.Event()
        probes = threading.Thread(target=self._run_probes, args=(container, exited), daemon=True)
        probes.start()
        pre_stop = container.get("lifecycle", {}).get("preStop", {"sleep": {"seconds": 0}})
        is_signalled = False
        while process.poll() is None:
            waited = time.monotonic() - self._deleted_at if self._deleted.is_set() else -1
            if waited >= self._grace_seconds:
                self._signal(signal.SIGKILL)
            elif waited >= pre_stop["sleep"]["seconds"] and not is_signalled:
                self._signal(signal.SIGTERM)
                is_signalled = True
            time.sleep(TICK_SECONDS)
        exited.set()
        probes.join()
        self._is_ready = False
        return process.returncode

    def _first_process(self) -> int | None:
        """Return the host's PID for the container's PID 1."""
        with suppress(OSError):
            if self._running and self._running[0].returncode is None:
                return next(iter(children_of(self._running[0].pid)), None)
        return None

    def _signal(self, number: int) -> None:
        with suppress(ProcessLookupError):
            if pid := self._first_process():
                os.kill(pid, number)

    def _run_probes(self, container: Manifest, exited: threading.Event) -> None:
        """Keep the pod unready until the startup and liveness probes pass. They never kill it."""
        for probe in filter(None, map(container.get, ("startupProbe", "livenessProbe"))):
            while not self._passes(probe, container):
                if exited.wait(1):
                    return
        if not (probe := container.get("readinessProbe")):
            self._is_ready = self._phase == "Running"
            return
        failures = probe["failureThreshold"]
        while not exited.is_set():
            failures = 0 if self._passes(probe, container) else failures + 1
            self._is_ready = failures < probe["failureThreshold"]
            exited.wait(probe["periodSeconds"])

    def _passes(self, probe: Manifest, container: Manifest) -> bool:
        target = probe["httpGet"]
        address = f"{self.address}:{port_number(container, target['port'])}"
        connection = HTTPConnection(address, timeout=PROBE_TIMEOUT_SECONDS)
        if target["scheme"] == "HTTPS":
            context = ssl._create_unverified_context()  # noqa: S323 - so does the kubelet
            connection = HttpsConnection(address, timeout=PROBE_TIMEOUT_SECONDS, context=context)
        with suppress(OSError, HTTPException), closing(connection):
            connection.request("GET", target["path"])
            with connection.getresponse() as response:
                return response.status < 400
        return False

    def _log(self, message: str) -> None:
        with self._log_path.open("a") as log:
            print(f"kubelet: {message}", file=log)


def port_number(container: Manifest, port: str | int) -> int:
    """Resolve a port's name or number."""
    numbers = {each.get("name"): each["containerPort"] for each in container.get("ports", ())}
    return int(numbers.get(port, port))
