"""Locates the Kubernetes programs, and has kubeadm create the certificates of a host."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import yaml

from tests.support.programs.conda import require_package

VERSION = "1.34.3"
_API_VERSION = "kubeadm.k8s.io/v1beta4"


def program(name: str) -> str:
    """Return the path of ``kubeadm``, ``kube-apiserver`` or another server program."""
    return str(require_package(f"kubernetes-server={VERSION}") / name)


def write_configuration(directory: Path, host_name: str, **cluster: object) -> Path:
    """Write kubeadm's configuration with additional cluster settings, and return its path.

    With these settings, kubeadm neither looks up a release nor searches for a container runtime.
    """
    directory.mkdir(parents=True, exist_ok=True)
    host = {
        "kind": "InitConfiguration",
        # kubeadm rejects loopback. This documentation address only appears in certificates.
        "localAPIEndpoint": {"advertiseAddress": "192.0.2.1"},
        "nodeRegistration": {
            "name": host_name,
            "criSocket": f"unix://{directory}/missing.sock",
            "imagePullPolicy": "Never",
        },
    }
    cluster |= {"kind": "ClusterConfiguration", "kubernetesVersion": VERSION}
    path = directory / "kubeadm.yaml"
    path.write_text(
        yaml.safe_dump_all({"apiVersion": _API_VERSION, **part} for part in (host, cluster))
    )
    return path


def create_certificates(pki: Path, host_name: str, first_pki: Path | None = None) -> Path:
    """Fill ``pki`` like ``/etc/kubernetes/pki``. A further host shares the first one's etcd CA."""
    if first_pki:
        (pki / "etcd").mkdir(parents=True)
        for name in ("ca.crt", "ca.key"):
            shutil.copy(first_pki / "etcd" / name, pki / "etcd")
    configuration = write_configuration(
        pki.parent,
        host_name,
        certificatesDir=str(pki),
        encryptionAlgorithm="ECDSA-P256",  # RSA keys take seconds to generate
        apiServer={"certSANs": ["127.0.0.1"]},
    )
    command = [program("kubeadm"), "init", "phase", "certs", "all", f"--config={configuration}"]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    return pki
