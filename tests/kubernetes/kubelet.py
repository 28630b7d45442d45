"""The kubelet's handling of a container: restarts, probes and ``exec``.

One thread starts and restarts the container, and another runs its probes.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import threading
import time
from contextlib import suppress
from typing import TYPE_CHECKING

from tests.cluster.processes import children_of
from tests.kubernetes import container as launcher
from tests.kubernetes.network import NAMESPACES
from tests.kubernetes.probes import Probe
from tests.kubernetes.secrets_api import ACCOUNT_DIRECTORY
from tests.kubernetes.specification import command_of, environment_of, security_of
from tests.waiting import eventually

if TYPE_CHECKING:
    from pathlib import Path

    from tests.kubernetes.images import Image
    from tests.kubernetes.pods import Pod
    from tests.kubernetes.volumes import Manifest

# CrashLoopBackOff: the delay after the second consecutive exit, doubled after each further one.
BACK_OFF_SECONDS = 10.0
BACK_OFF_MAX_SECONDS = 300.0
BACK_OFF_RESET_SECONDS = 600.0  # a run this long resets the back-off
GRACE_SECONDS = 30


class Container:
    """One container of a pod, restarted according to the pod's restart policy."""

    def __init__(self, pod: Pod, manifest: Manifest, *, is_init: bool = False) -> None:
        """Prepare the container. An init container must succeed before the others start."""
        self._policy = pod.manifest["spec"].get("restartPolicy", "Always")
        if is_init and self._policy == "Always":
            self._policy = "OnFailure"
        self._pod = pod
        self._manifest = manifest
        self.address = pod.address
        self.is_ready = False
        self.restarts = 0
        self.exit_code: int | None = None  # set once the container will not be restarted
        self._terminating = threading.Event()
        self._lock = threading.Lock()  # prevents a start after termination has begun
        self._process: subprocess.Popen[bytes] | None = None
        self._environment: dict[str, str] = {}

    # ----------------------------------------------------------------- used by probes

    def port(self, name: str | int) -> int:
        """Resolve a port name or number to a number."""
        if isinstance(name, int):
            return name
        return next(
            int(port["containerPort"]) for port in self._manifest["ports"] if port["name"] == name
        )

    def execute(self, command: list[str], seconds: float = 60) -> int:
        """Run a command in the container and return its exit code, or -1 on timeout."""
        try:
            return self.run_command(*command, seconds=seconds).returncode
        except subprocess.TimeoutExpired:
            return -1

    def run_command(self, *command: str, seconds: float = 60) -> subprocess.CompletedProcess[str]:
        """Run a command in the container as its user, and capture the output."""
        security = security_of(self._manifest, self._pod.manifest, self._image)
        return subprocess.run(
            [
                "/usr/bin/nsenter", f"--target={self.first_process()}", "--all",
                f"--setuid={security['user']}", f"--setgid={security['group']}", *command,
            ],
            env=self._environment,
            capture_output=True,
            text=True,
            timeout=seconds,
            check=False,
        )  # fmt: skip

    # ----------------------------------------------------------------- lifecycle

    def run(self) -> None:
        """Run the container, restarting it as the policy requires, until it finishes."""
        pause_seconds = 0.0
        while not self._terminating.wait(pause_seconds):
            began = time.monotonic()
            code = self._run_once()
            if self._policy == "Never" or (self._policy == "OnFailure" and code == 0):
                self.exit_code = code
                return
            self.restarts += 1
            if time.monotonic() - began > BACK_OFF_RESET_SECONDS:
                pause_seconds = 0
            elif self.restarts > 1:
                pause_seconds = min(pause_seconds * 2 or BACK_OFF_SECONDS, BACK_OFF_MAX_SECONDS)

    def kill(self) -> None:
        """Send SIGKILL. The container is then restarted."""
        with suppress(ProcessLookupError):
            os.kill(self.first_process(), signal.SIGKILL)

    def terminate(self, grace_seconds: float) -> None:
        """Terminate the container permanently."""
        with self._lock:
            self._terminating.set()
        self._stop(grace_seconds)

    def _run_once(self) -> int:
        """Start the container and its probes, and return its exit code."""
        with self._lock, self._pod.log_path.open("ab") as log:
            if self._terminating.is_set():
                return 0
            specification = str(self._write_specification())
            command = [sys.executable, "-IS", launcher.__file__, specification]
            self._process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        ended = threading.Event()
        probes = threading.Thread(target=self._run_probes, args=(ended,), daemon=True)
        probes.start()
        code = self._process.wait()
        ended.set()
        probes.join()
        self._set_ready(ready=False)
        return code

    def _stop(self, grace_seconds: float) -> None:
        process = self._process
        if process is None or process.poll() is not None:
            return
        deadline = time.monotonic() + grace_seconds
        with suppress(ProcessLookupError, subprocess.TimeoutExpired):
            if grace_seconds:
                self._run_hook(grace_seconds)
                os.kill(self.first_process(), signal.SIGTERM)
                process.wait(max(deadline - time.monotonic(), 2))  # as documented
        with suppress(ProcessLookupError):
            if process.poll() is None:
                self.kill()
        process.wait()

    def _run_hook(self, seconds: float) -> None:
        """Run the ``preStop`` hook."""
        hook = self._manifest.get("lifecycle", {}).get("preStop", {})
        if "sleep" in hook:
            time.sleep(min(hook["sleep"]["seconds"], seconds))
        elif hook:
            Probe({**hook, "timeoutSeconds": seconds}).run(self)

    def first_process(self) -> int:
        """Return the host PID of the container's PID 1."""
        process = self._process
        assert process is not None
        ended = ProcessLookupError(f"{self._pod.name} has ended")

        def child() -> int | None:
            if process.poll() is not None:
                raise ended
            with suppress(FileNotFoundError):
                return next(iter(children_of(process.pid)), None)
            raise ended

        return eventually("there is a first process", child)

    # ----------------------------------------------------------------- probes

    def _run_probes(self, ended: threading.Event) -> None:
        probes = {
            name: Probe(self._manifest[f"{name}Probe"])
            for name in ("startup", "liveness", "readiness")
            if f"{name}Probe" in self._manifest
        }
        if startup := probes.get("startup"):
            for is_up in startup.results(self, ended):
                if is_up:
                    break
                self._log("startup probe failed: killing the container")
                self._stop(GRACE_SECONDS)
        if ended.is_set():
            return
        if liveness := probes.get("liveness"):
            threading.Thread(
                target=self._check_liveness, args=(liveness, ended), daemon=True
            ).start()
        if readiness := probes.get("readiness"):
            for is_ready in readiness.results(self, ended):
                self._set_ready(ready=is_ready and not ended.is_set())
        else:
            self._set_ready(ready=True)

    def _check_liveness(self, liveness: Probe, ended: threading.Event) -> None:
        for is_alive in liveness.results(self, ended):
            if not is_alive:
                self._log("liveness probe failed: killing the container")
                self._stop(GRACE_SECONDS)

    def _set_ready(self, *, ready: bool) -> None:
        if ready is not self.is_ready:
            self.is_ready = ready
            self._pod.cluster.notify_change()

    def _log(self, what: str) -> None:
        """Append a kubelet message to the pod's log."""
        with self._pod.log_path.open("a") as log:
            log.write(f"kubelet: {self._pod.name}: {what}\n")

    # ----------------------------------------------------------------- specification

    @property
    def _image(self) -> Image:
        name, images = self._manifest["image"], self._pod.cluster.images
        assert name in images, f"there is no image {name} here"
        return images[name]

    def _write_specification(self) -> Path:
        pod, cluster = self._pod, self._pod.cluster
        self._environment = environment_of(
            self._manifest, pod.manifest, self._image, cluster.services(), cluster.find
        )
        directory = pod.directory / self._manifest["name"]
        directory.mkdir(exist_ok=True)
        mounts = [(str(path), where, True) for path, where in self._image.additions]
        mounts += [
            (str(pod.directory / name), f"/etc/{name}", False)
            for name in ("hosts", "hostname", "resolv.conf")
        ]
        if pod.manifest["spec"].get("automountServiceAccountToken", True):
            mounts.append((str(pod.directory / "account"), ACCOUNT_DIRECTORY, True))
        for mount in self._manifest.get("volumeMounts", ()):
            volume = pod.mounts[mount["name"]]
            source = volume.path / mount.get("subPath", "")
            is_read_only = volume.is_read_only or mount.get("readOnly", False)
            mounts.append((str(source), mount["mountPath"], is_read_only))
        specification = launcher.Container(
            network=str(NAMESPACES / pod.name),
            root=str(self._image.root),
            scratch=str(directory),
            host_name=pod.name,
            mounts=mounts,
            directory=self._manifest.get("workingDir", "/"),
            command=command_of(self._manifest, self._image, self._environment),
            environment=self._environment,
            **security_of(self._manifest, pod.manifest, self._image),
        )
        path = pod.directory / f"{self._manifest['name']}.json"
        path.write_text(json.dumps(specification._asdict()))
        return path
