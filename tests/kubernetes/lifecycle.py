"""Runs one container of a pod: starts, probes, restarts and stops it."""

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

from tests.kubernetes.programs import DIE_WITH_PARENT, CommandError, run
from tests.support.cluster.processes import HttpsConnection, children_of
from tests.support.kubernetes import container as launcher

if TYPE_CHECKING:
    from tests.kubernetes.pods import Pod
    from tests.kubernetes.rendering import Manifest

TICK_SECONDS = 0.2
BACK_OFF_SECONDS = 10.0  # from the second restart on; a real kubelet doubles it each time
PROBE_TIMEOUT_SECONDS = 10.0  # more than a manifest allows, because the machine may be busy


class Lifecycle:
    """One thread calls ``run``, and any other may call the rest."""

    def __init__(self, pod: Pod, manifest: Manifest) -> None:
        self._pod, self.manifest = pod, manifest
        self.is_sidecar = manifest.get("restartPolicy") == "Always"
        self.is_ready, self.restarts = False, 0
        self.has_started = False  # as its startup probe reports
        self._running: tuple[subprocess.Popen[bytes], launcher.Container] | None = None
        self._stopped = threading.Event()
        self._is_dead = False  # as its liveness probe reports

    @property
    def has_run(self) -> bool:
        """Whether the container was ever launched."""
        return self._running is not None

    def run(self, restart_policy: str) -> bool:
        """Run the container until it has finished or is stopped. Return whether it succeeded."""
        while not self._stopped.is_set():
            if not (prepared := self._pod.prepare(self.manifest)):
                self._stopped.wait(2)
                continue
            code = self._run_once(prepared)
            self._pod.log(f"{self.manifest['name']} exited with {code}")
            if restart_policy == "Never" or (code == 0 and restart_policy == "OnFailure"):
                return code == 0
            if not self._stopped.wait(BACK_OFF_SECONDS if self.restarts else 0):
                self.restarts += 1
        return False

    def stop(self) -> None:
        """Start to stop the container for good."""
        self._stopped.set()

    def exec_prefix(self) -> list[str]:
        """Return the words that run a command in the container, or raise CommandError."""
        if not self._running or not (pid := self._first_process()):
            raise CommandError(f"{self._pod.name} is not running")
        _, container = self._running
        variables = [f"{name}={value}" for name, value in container.environment.items()]
        nsenter = [str(shutil.which("nsenter")), f"--target={pid}", "--all"]
        nsenter += [f"--setuid={container.user}", f"--setgid={container.group}"]
        return ["env", "--ignore-environment", *variables, *nsenter]

    def _run_once(self, prepared: launcher.Container) -> int:
        file = self._pod.directory / f"{self.manifest['name']}.json"
        file.write_text(json.dumps(prepared._asdict()))
        command = [*DIE_WITH_PARENT, sys.executable, "-IS", launcher.__file__, str(file)]
        with self._pod.log_path.open("ab") as log:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self._running, self._is_dead = (process, prepared), False
        exited = threading.Event()
        probes = [
            threading.Thread(target=target, args=(exited,), daemon=True)
            for target in (self._probe_readiness, self._probe_liveness)
        ]
        for thread in probes:
            thread.start()
        while process.poll() is None and not (self._stopped.is_set() or self._is_dead):
            time.sleep(TICK_SECONDS)
        self._terminate(process)
        exited.set()
        for thread in probes:
            thread.join()
        self.is_ready = self.has_started = False
        return process.returncode

    def _terminate(self, process: subprocess.Popen[bytes]) -> None:
        """Send SIGTERM after the ``preStop`` sleep, and SIGKILL after the grace period."""
        pre_stop = self.manifest.get("lifecycle", {}).get("preStop", {"sleep": {"seconds": 0}})
        grace_seconds = self._pod.manifest["spec"]["terminationGracePeriodSeconds"]
        began, is_signalled = time.monotonic(), False
        while process.poll() is None:
            waited = time.monotonic() - began
            if waited >= grace_seconds or self._pod.is_overdue:
                self._signal(signal.SIGKILL)
            elif waited >= pre_stop["sleep"]["seconds"] and not is_signalled:
                self._signal(signal.SIGTERM)
                is_signalled = True
            time.sleep(TICK_SECONDS)

    def _first_process(self) -> int | None:
        """Return the host's PID for the container's first process."""
        with suppress(OSError):
            if self._running and self._running[0].returncode is None:
                return next(iter(children_of(self._running[0].pid)), None)
        return None

    def _signal(self, number: int) -> None:
        with suppress(ProcessLookupError):
            if pid := self._first_process():
                os.kill(pid, number)

    def _probe_readiness(self, exited: threading.Event) -> None:
        """Keep the container unready until its other probes pass, which shows their mistakes."""
        if not self._await_success("startupProbe", exited):
            return
        self.has_started = True
        if not self._await_success("livenessProbe", exited):
            return
        if not (probe := self.manifest.get("readinessProbe")):
            self.is_ready = True
            return
        failures = probe["failureThreshold"]
        while not exited.is_set():
            failures = 0 if self._passes(probe) else failures + 1
            self.is_ready = failures < probe["failureThreshold"]
            exited.wait(probe["periodSeconds"])

    def _await_success(self, kind: str, exited: threading.Event) -> bool:
        while kind in self.manifest and not self._passes(self.manifest[kind]):
            if exited.wait(1):
                return False
        return True

    def _probe_liveness(self, exited: threading.Event) -> None:
        if not (probe := self.manifest.get("livenessProbe")):
            return
        failures, due = 0, time.monotonic()
        while failures < probe["failureThreshold"]:
            due += probe["periodSeconds"]
            if exited.wait(due - time.monotonic()):
                return
            failures = failures + 1 if self.has_started and not self._passes(probe) else 0
        self._pod.log(f"{self.manifest['name']} failed its liveness probe")
        self._is_dead = True

    def _passes(self, probe: Manifest) -> bool:
        if "exec" in probe:
            with suppress(CommandError):
                run(*self.exec_prefix(), *probe["exec"]["command"])
                return True
            return False
        target = probe["httpGet"]
        address = f"{self._pod.address}:{port_number(self.manifest, target['port'])}"
        connection = HTTPConnection(address, timeout=PROBE_TIMEOUT_SECONDS)
        if target["scheme"] == "HTTPS":
            context = ssl._create_unverified_context()  # noqa: S323 - so does the kubelet
            connection = HttpsConnection(address, timeout=PROBE_TIMEOUT_SECONDS, context=context)
        with suppress(OSError, HTTPException), closing(connection):
            connection.request("GET", target["path"])
            with connection.getresponse() as response:
                return response.status < 400
        return False


def port_number(container: Manifest, port: str | int) -> int:
    """Resolve a port's name or number."""
    numbers = {each.get("name"): each["containerPort"] for each in container.get("ports", ())}
    return int(numbers.get(port, port))
