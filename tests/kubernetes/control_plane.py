"""Runs etcd and the Kubernetes control plane in private network and mount namespaces."""

from __future__ import annotations

import ctypes
import json
import os
import secrets
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, chdir, closing, contextmanager, suppress
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
)

from tests.kubernetes import programs
from tests.kubernetes.images import build_images
from tests.kubernetes.kubelet import Kubelet
from tests.support.etcd import kubeadm, servers
from tests.support.etcd.control_plane_api import Api, ApiError
from tests.support.kubernetes.dns import DOMAIN, resolv_conf
from tests.support.kubernetes.network import NODE_ADDRESS, SERVICES_NETWORK, Network
from tests.support.programs import nftables
from tests.support.waiting import eventually

PORT = 6443
CONTROLLERS = (
    "cronjob,deployment,disruption,endpointslice,garbagecollector,job,namespace,"
    "persistentvolume-binder,pv-protection,pvc-protection,replicaset,resourcequota,"
    "root-ca-cert-publisher,serviceaccount,statefulset,ttl-after-finished"
)
_CLONE_FS, _CLONE_NEWNS, _CLONE_NEWNET = 0x200, 0x20000, 0x40000000
_libc = ctypes.CDLL(None)


class ControlPlane:
    """A cluster with one node, which ``cleanup`` stops. It is reachable within ``entered``."""

    def __init__(self, directory: Path, cleanup: ExitStack) -> None:
        self._directory, self._cleanup = directory, cleanup
        self._token = secrets.token_hex()
        self._pki = kubeadm.create_certificates(directory / "pki", "node")
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        # Nothing can be downloaded from within the namespaces.
        etcd = servers.program("etcd")
        for fetch in (nftables.find_nft, programs.helm, programs.kubectl):
            fetch()
        images = build_images(directory / "images")
        self._outside = self._open_namespaces()
        assert _libc.unshare(_CLONE_NEWNS | _CLONE_NEWNET) == 0, "cannot create namespaces"
        self._inside = self._open_namespaces()
        with self.entered():
            programs.run("mount", "--make-rprivate", "/")
            (directory / "resolv.conf").write_text(resolv_conf(f"default.svc.{DOMAIN}"))
            programs.run("mount", "--bind", directory / "resolv.conf", "/etc/resolv.conf")
            network = Network()
            self._start(etcd, "--unsafe-no-fsync")
            self._start_apiserver()
            self._start_controllers()
            self.kubelet = Kubelet(directory, self.connect, network, images)
            cleanup.callback(self.kubelet.stop)

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Move this thread into the namespaces. Threads and processes that it starts stay there."""
        _enter(self._inside)
        try:
            yield
        finally:
            _enter(self._outside)

    def connect(self) -> Api:
        """Return a new client for an administrator. The caller closes it."""
        return Api(PORT, self._pki / "ca.crt", self._token)

    def write_kubeconfig(self, namespace: str) -> Path:
        """Write an administrator's kubeconfig with a default namespace."""
        ca = str(self._pki / "ca.crt")
        server = {"server": f"https://127.0.0.1:{PORT}", "certificate-authority": ca}
        context = {"cluster": "test", "user": "admin", "namespace": namespace}
        configuration = {
            "clusters": [{"name": "test", "cluster": server}],
            "users": [{"name": "admin", "user": {"token": self._token}}],
            "contexts": [{"name": "test", "context": context}],
            "current-context": "test",
        }
        path = self._directory / f"{namespace}.kubeconfig"
        path.write_text(json.dumps(configuration))
        return path

    def _open_namespaces(self) -> list[int]:
        paths = (Path("/proc/thread-self/ns", kind) for kind in ("net", "mnt"))
        return [self._cleanup.enter_context(path.open()).fileno() for path in paths]

    def sign_with_new_key(self) -> None:
        """Restart the apiserver with a new key for tokens. It still accepts the previous ones."""
        key = ec.generate_private_key(ec.SECP256R1())
        private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        public = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
        (self._pki / "sa.key").write_bytes(private)
        with (self._pki / "sa.pub").open("ab") as accepted:
            accepted.write(public)
        self._processes["kube-apiserver"].kill()
        self._processes["kube-apiserver"].wait()
        self._start_apiserver()

    def _start_apiserver(self) -> None:
        (self._directory / "tokens.csv").write_text(f"{self._token},admin,admin,system:masters\n")
        self._start(
            kubeadm.program("kube-apiserver"),
            "--etcd-servers=http://127.0.0.1:2379",
            f"--advertise-address={NODE_ADDRESS}",
            "--tls-cert-file=pki/apiserver.crt",
            "--tls-private-key-file=pki/apiserver.key",
            "--token-auth-file=tokens.csv",
            "--authorization-mode=RBAC",
            "--service-account-key-file=pki/sa.pub",
            "--service-account-signing-key-file=pki/sa.key",
            f"--service-account-issuer=https://kubernetes.default.svc.{DOMAIN}",  # as with kubeadm
            f"--service-cluster-ip-range={SERVICES_NETWORK}",
            "--disable-admission-plugins=TaintNodesByCondition",  # the node sends no heartbeats
            "--enable-priority-and-fairness=false",
        )
        with closing(self.connect()) as api:
            eventually("the apiserver is ready", lambda: self._is_ready(api), poll_seconds=0.5)

    def _is_ready(self, api: Api) -> bool:
        for name, process in self._processes.items():
            assert process.poll() is None, (self._directory / f"{name}.log").read_text()[-4000:]
        with suppress(ApiError):
            return api.request("GET", "/readyz") == b"ok"
        return False

    def _start_controllers(self) -> None:
        kubeconfig = self.write_kubeconfig("default")
        flags = f"--kubeconfig={kubeconfig}", "--secure-port=0", "--leader-elect=false"
        self._start(kubeadm.program("kube-scheduler"), *flags)
        self._start(
            kubeadm.program("kube-controller-manager"),
            *flags,
            f"--controllers={CONTROLLERS}",
            "--root-ca-file=pki/ca.crt",
            "--flex-volume-plugin-dir=flex",
        )

    def _start(self, program: str, *flags: str) -> None:
        name = Path(program).name
        with (self._directory / f"{name}.log").open("wb") as log:
            process = self._processes[name] = subprocess.Popen(
                [*programs.DIE_WITH_PARENT, program, *flags],
                cwd=self._directory,
                env={"PATH": os.defpath, "GOGC": "400"},  # fewer collections save CPU time
                stdout=log,
                stderr=log,
            )
        self._cleanup.callback(process.wait)
        self._cleanup.callback(process.kill)


def _enter(namespaces: list[int]) -> None:
    """See setns(2): the thread must not share its working directory, which the call resets."""
    assert _libc.unshare(_CLONE_FS) == 0
    with chdir("/"):
        for namespace in namespaces:
            assert _libc.setns(namespace, 0) == 0
