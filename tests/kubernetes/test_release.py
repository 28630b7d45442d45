"""Runs real Helm installs and upgrades, and checks lookups and the order of hooks."""

from __future__ import annotations

import os
import subprocess
import sys
from base64 import b64decode
from tempfile import mkdtemp
from typing import TYPE_CHECKING

import pytest
from cryptography import x509

from anchor.security.certificates import CertificateAuthority
from tests.kubernetes.api_server import ApiServer
from tests.kubernetes.releasing import Step, release_all
from tests.kubernetes.rendering import ROOT, render
from tests.kubernetes.validation import title

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path
    from subprocess import CompletedProcess

SET, JOB = "StatefulSet anchor", "Job anchor-members"


@pytest.fixture(scope="module")
def steps(tmp_path_factory: pytest.TempPathFactory) -> list[Step]:
    """Install three members, scale to five, then to three: once failing and once succeeding."""
    secure = {"secure": True, "certificates": {"issuer": {"name": "ours"}}}
    values = [{"replicas": count, **secure} for count in (3, 5, 3, 3)]
    return release_all(values, tmp_path_factory.mktemp("home"), failing=[2])


def replicas(step: Step) -> int:
    """Return the StatefulSet's replica count."""
    count: int = step.objects[SET]["spec"]["replicas"]
    return count


def test_the_admin_token_survives_upgrades(steps: list[Step]) -> None:
    assert not steps[0].error_message
    assert len({str(step.objects["Secret anchor-admin"]["data"]) for step in steps}) == 1


def test_members_are_added_after_their_pods_are_created(steps: list[Step]) -> None:
    """Helm looks up the previous replica count in the cluster."""
    assert not steps[1].error_message
    assert replicas(steps[1]) == 5
    assert steps[1].applied.index(JOB) > steps[1].applied.index(SET)


def test_a_failed_member_removal_leaves_the_pods_unchanged(steps: list[Step]) -> None:
    assert "pre-upgrade" in steps[2].error_message
    assert steps[2].applied == [JOB]
    assert replicas(steps[2]) == 5


def test_members_are_removed_before_their_pods_are_deleted(steps: list[Step]) -> None:
    """The notes then name the leftover claims."""
    assert not steps[3].error_message
    assert replicas(steps[3]) == 3
    assert steps[3].applied.index(JOB) < steps[3].applied.index(SET)
    assert "delete pvc data-anchor-3 data-anchor-4" in steps[3].notes


@pytest.fixture
def certify(tmp_path: Path) -> Callable[[ApiServer], CompletedProcess[str]]:
    """Return a function that runs the chart's certificate job as its pod would."""
    titles = {title(manifest): manifest for manifest in render(secure=True)}
    (container,) = titles["Job anchor-certify"]["spec"]["template"]["spec"]["containers"]
    program, _, _, *rest = container["args"]
    (tmp_path / "token").write_text("of the job")
    (tmp_path / "ca.crt").write_bytes(CertificateAuthority.new().pair.certificate)
    (tmp_path / "anchor").write_text(f'#!/bin/sh\nexec {sys.executable} -m anchor "$@"\n')
    (tmp_path / "anchor").chmod(0o755)

    def run(server: ApiServer, hosts: str = rest[-1]) -> CompletedProcess[str]:
        environ = {
            "PATH": f"{tmp_path}:{os.environ['PATH']}",
            "PYTHONPATH": str(ROOT),
            "HOME": mkdtemp(dir=tmp_path),
        }
        command = [sys.executable, "-c", program, server.url, str(tmp_path), *rest[:-1], hosts]
        return subprocess.run(command, env=environ, capture_output=True, text=True, check=False)

    return run


def test_the_chart_issues_and_renews_certificates(
    certify: Callable[[ApiServer], CompletedProcess[str]],
) -> None:
    """The CA and the admin token stay the same, and an upgrade adds the chart's new names."""
    with ApiServer() as server:
        assert certify(server, "anchor").returncode == 0
        before = server.objects["Secret anchor-secure"]["data"]
        assert certify(server).returncode == 0
        after = server.objects["Secret anchor-secure"]["data"]
    assert {name for name in before if before[name] != after[name]} == {"node.crt", "node.key"}
    certificate = x509.load_pem_x509_certificate(b64decode(after["node.crt"]))
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert names.get_values_for_type(x509.UniformResourceIdentifier) == ["urn:anchor:node:*"]
    assert set(names.get_values_for_type(x509.DNSName)) >= {
        "*.anchor-peers.default.svc",
        "*.anchor-peers.default.svc.cluster.local",
        "anchor.default.svc.cluster.local",
    }


def test_the_chart_does_not_overwrite_a_foreign_secret(
    certify: Callable[[ApiServer], CompletedProcess[str]],
) -> None:
    """The error names the value that the user probably meant to set."""
    with ApiServer() as server:
        own = {"kind": "Secret", "metadata": {"name": "anchor-secure"}, "data": {"ca.crt": ""}}
        server.apply(own)
        result = certify(server)
        assert result.returncode == 1
        assert "set certificates.secret=anchor-secure" in result.stderr
        assert server.objects["Secret anchor-secure"]["data"] == {"ca.crt": ""}
