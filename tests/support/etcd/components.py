"""Runs the apiserver, the controller manager and the scheduler on loopback, without a kubelet."""

from __future__ import annotations

import json
import os
import secrets
import subprocess
from pathlib import Path
from typing import Self

from tests.support.etcd.control_plane_api import Api, ApiError
from tests.support.etcd.kubeadm import program
from tests.support.ports import free_ports
from tests.support.waiting import eventually

APISERVER = "kube-apiserver"
CONTROLLER_MANAGER = "kube-controller-manager"
SCHEDULER = "kube-scheduler"
GO_SETTINGS = {"GOGC": "400"}  # fewer garbage collections save CPU time


class ControlPlane:
    """A control plane on any store with etcd's API. Leaving the context kills its processes.

    ``pki`` comes from ``kubeadm.create_certificates``. ``apiserver_flags`` must include
    ``--etcd-servers``, and the other ``--etcd-…`` flags for a store with TLS.
    """

    def __init__(self, directory: Path, pki: Path, *apiserver_flags: str) -> None:
        directory.mkdir()
        self.processes: dict[str, subprocess.Popen[bytes]] = {}  # by program name
        self._directory, self._pki, self._apiserver_flags = directory, pki, apiserver_flags
        (self.port,) = free_ports(1)
        self._token = secrets.token_hex()
        (directory / "tokens.csv").write_text(f"{self._token},admin,admin,system:masters\n")
        self.api = self.connect()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self.api.close()
        for name in list(self.processes):
            self.kill(name)
            if kind:
                print(f"--- {name}\n{self.log_path(name).read_text(errors='replace')[-4000:]}")

    def connect(self) -> Api:
        """Return a new client for an administrator. The caller closes it."""
        return Api(self.port, self._pki / "ca.crt", self._token)

    def write_kubeconfig(self, port: int = 0) -> Path:
        """Write an administrator's kubeconfig, by default for the apiserver's own port."""
        server = {
            "server": f"https://127.0.0.1:{port or self.port}",
            "certificate-authority": str(self._pki / "ca.crt"),
        }
        configuration = {
            "clusters": [{"name": "test", "cluster": server}],
            "users": [{"name": "admin", "user": {"token": self._token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
            "current-context": "test",
        }
        path = self._directory / f"kubeconfig-{port}"
        path.write_text(json.dumps(configuration))
        return path

    def log_path(self, name: str) -> Path:
        """Return the log of a program, which continues across restarts."""
        return self._directory / f"{name}.log"

    def start_apiserver(self) -> None:
        """Start the apiserver and wait until it is ready."""
        self._start(
            APISERVER,
            f"--secure-port={self.port}",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
            f"--tls-cert-file={self._pki}/apiserver.crt",
            f"--tls-private-key-file={self._pki}/apiserver.key",
            "--token-auth-file=tokens.csv",
            "--authorization-mode=RBAC",
            f"--service-account-key-file={self._pki}/sa.pub",
            f"--service-account-signing-key-file={self._pki}/sa.key",
            f"--service-account-issuer=https://127.0.0.1:{self.port}",
            "--service-cluster-ip-range=10.96.0.0/24",
            "--etcd-readycheck-timeout=1m",  # a busy machine can exceed the default of 2 s
            *self._apiserver_flags,
        )
        self.api.close()
        eventually("the apiserver is ready", self._is_ready, poll_seconds=0.25)

    def start_controllers(self, apiserver_port: int = 0) -> None:
        """Start the controller manager and the scheduler, optionally behind a load balancer."""
        flags = [
            f"--kubeconfig={self.write_kubeconfig(apiserver_port)}",
            "--secure-port=0",
            # They exit if they cannot renew their lease, so it must outlast a stopped apiserver.
            "--leader-elect-lease-duration=15m",
            "--leader-elect-renew-deadline=10m",
        ]
        self._start(
            CONTROLLER_MANAGER,
            *flags,
            f"--service-account-private-key-file={self._pki}/sa.key",
            f"--root-ca-file={self._pki}/ca.crt",
            "--flex-volume-plugin-dir=flex",
        )
        self._start(SCHEDULER, *flags)

    def kill(self, name: str) -> None:
        """Kill a program and wait until it has exited."""
        process = self.processes.pop(name)
        process.kill()
        process.wait()

    def assert_running(self) -> None:
        """Fail if a program has exited without being killed."""
        for name, process in self.processes.items():
            assert process.poll() is None, f"{name} exited with {process.returncode}"

    def _start(self, name: str, *flags: str) -> None:
        with self.log_path(name).open("ab") as log:
            self.processes[name] = subprocess.Popen(
                [program(name), "--bind-address=127.0.0.1", *flags],
                cwd=self._directory,
                env={name: os.environ.get(name, value) for name, value in GO_SETTINGS.items()},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def _is_ready(self) -> bool:
        self.assert_running()
        try:
            return self.api.request("GET", "/readyz") == b"ok"
        except ApiError:
            return False
