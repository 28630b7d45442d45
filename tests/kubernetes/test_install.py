"""Installs and upgrades the chart: versions, certificates and the network."""

from __future__ import annotations

from base64 import b64decode

import pytest
from cryptography import x509

from tests.kubernetes.cluster import CommandError, Kubernetes
from tests.kubernetes.images import LAST_RELEASE, OLD_IMAGE, released_chart
from tests.kubernetes.rendering import release
from tests.kubernetes.validation import title
from tests.support.waiting import eventually

pytestmark = pytest.mark.extended

PODS = ("anchor-0", "anchor-1", "anchor-2")


@pytest.mark.long
def test_a_release_is_upgraded_and_rolled_back_under_load(kubernetes: Kubernetes) -> None:
    kubernetes.install(chart=released_chart(), image=OLD_IMAGE)
    with kubernetes.clients() as clients:
        settings = {"stay-at-protocol": LAST_RELEASE.protocol}
        kubernetes.upgrade("--reuse-values", image={"tag": "new"}, settings=settings)
        kubernetes.wait_until_ready()
        clients.wait_for_progress()
        assert kubernetes.status()["protocol_version"] == LAST_RELEASE.protocol
        kubernetes.helm("rollback", "anchor", "--wait")
        kubernetes.wait_until_ready()
    assert [kubernetes.logs(pod).count("anchor exited with 0") for pod in PODS] == [2, 2, 2]


@pytest.mark.long
def test_an_upgrade_renews_the_certificate_under_load(kubernetes: Kubernetes) -> None:
    """The CA and the admin token stay the same, and the certificate gets the chart's new names."""
    kubernetes.install(secure=True, clusterDomain="old.example")
    before = kubernetes.get("secret/anchor-secure")["data"]
    with kubernetes.clients():
        kubernetes.upgrade(secure=True, settings={"log-level": "warning"})
        kubernetes.wait_until_ready()
    after = kubernetes.get("secret/anchor-secure")["data"]
    assert {name for name in before if before[name] != after[name]} == {"node.crt", "node.key"}
    certificate = x509.load_pem_x509_certificate(b64decode(after["node.crt"]))
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert names.get_values_for_type(x509.UniformResourceIdentifier) == ["urn:anchor:node:*"]
    assert set(names.get_values_for_type(x509.DNSName)) >= {
        f"*.anchor-peers.{kubernetes.namespace}.svc",
        f"*.anchor-peers.{kubernetes.namespace}.svc.cluster.local",
        f"anchor.{kubernetes.namespace}.svc.cluster.local",
    }


@pytest.mark.long
def test_upgrades_rotate_the_ca_of_running_pods(kubernetes: Kubernetes) -> None:
    """The test's kubelet updates a pod's files only at its start, so each step restarts them."""

    def trusted() -> list[x509.Certificate]:
        data = kubernetes.get("secret/anchor-secure")["data"]
        return x509.load_pem_x509_certificates(b64decode(data["ca.crt"]))

    kubernetes.install(secure=True)
    states = [trusted()]
    for step in 1, 2, 3:
        kubernetes.upgrade("--reuse-values", certificates={"rotationStep": step})
        kubernetes.kubectl("rollout", "restart", "statefulset/anchor")
        kubernetes.wait_until_ready()
        states.append(trusted())
    old, new = states[1]
    assert states == [[old], [old, new], [old, new], [new]]
    assert not any("unknown CA" in kubernetes.logs(pod) for pod in PODS)
    with kubernetes.clients():
        kubernetes.upgrade("--reuse-values")
    assert trusted() == [new]


def test_the_chart_does_not_overwrite_a_foreign_secret(kubernetes: Kubernetes) -> None:
    kubernetes.kubectl("create", "secret", "generic", "anchor-secure", "--from-literal=ca.crt=")
    # Helm would wait for all retries of the job.
    job = release({"secure": True}, namespace=kubernetes.namespace).texts["ca"]
    kubernetes.kubectl("create", "--filename=-", stdin=job)
    advice = "set certificates.secret=anchor-secure"
    eventually("the job names the value", lambda: advice in kubernetes.logs("anchor-certify-*"))
    assert kubernetes.get("secret/anchor-secure")["data"] == {"ca.crt": ""}


def test_an_install_needs_no_access_to_jobs(kubernetes: Kubernetes) -> None:
    resources = "configmaps,networkpolicies,poddisruptionbudgets,secrets,services,statefulsets"
    kubernetes.kubectl("create", "role", "installer", "--verb=*", f"--resource={resources}")
    kubernetes.kubectl("create", "rolebinding", "installer", "--role=installer", "--user=installer")
    kubernetes.install("--kube-as-user=installer", replicas=1, wait=False)
    kubernetes.wait_until_ready()


def test_the_admin_token_survives_an_upgrade(kubernetes: Kubernetes) -> None:
    kubernetes.install("--no-hooks", wait=False, secure=True, certificates={"tlsSecret": "own"})
    before = kubernetes.get("secret/anchor-admin")["data"]
    kubernetes.upgrade("--no-hooks", "--reuse-values", wait=False)
    assert kubernetes.get("secret/anchor-admin")["data"] == before


def test_pods_wait_for_their_dns_names_and_log_that_once(kubernetes: Kubernetes) -> None:
    def counts() -> list[int]:
        return [kubernetes.logs(pod).count("cannot resolve") for pod in PODS]

    rendered = release({}, namespace=kubernetes.namespace).manifests
    manifests = {title(each): each for each in rendered if each["kind"] != "Job"}
    peers = manifests.pop("Service anchor-peers")
    kubernetes.apply(*manifests.values())
    eventually("every pod logs it", lambda: all(counts()))
    kubernetes.apply(peers)
    kubernetes.wait_until_ready()
    assert counts() == [1, 1, 1]


def test_other_pods_reach_the_client_port_but_not_the_peer_port(kubernetes: Kubernetes) -> None:
    kubernetes.install(replicas=1)
    pause = "python3", "-uc", "import signal; print('started'); signal.pause()"
    kubernetes.kubectl("run", "other", "--image=anchor:latest", "--command", "--", *pause)
    eventually("the pod runs", lambda: "started" in kubernetes.logs("other"))
    address = kubernetes.get("pod/anchor-0")["status"]["podIP"]
    connect = f"import socket, sys; socket.create_connection(({address!r}, sys.argv[1]), 3)"
    kubernetes.execute("other", "python3", "-c", connect, "8001")
    with pytest.raises(CommandError, match="timed out"):
        kubernetes.execute("other", "python3", "-c", connect, "7001")
