"""Scenarios for the chart. Each starts from an empty cluster and returns a one-line summary."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import yaml

from tests.kubernetes import plain
from tests.kubernetes.deployment import SET, VOLUME, Scenarios
from tests.kubernetes.rendering import render
from tests.released.versions import RELEASED
from tests.waiting import eventually

if TYPE_CHECKING:
    from pathlib import Path

    from tests.kubernetes.deployment import Deployment
    from tests.kubernetes.volumes import Manifest

TIMEOUT_SECONDS = 180.0
MAX_GAP_SECONDS = 2.0  # the longest write outage allowed during an upgrade
THREE = {f"{SET}-{ordinal}" for ordinal in range(3)}

SCENARIOS = Scenarios()


@SCENARIOS.add
def short(deployment: Deployment) -> str:
    """Start three pods, kill one, then roll all of them."""
    started = deployment.install()
    with deployment.clients(pause_seconds=0.1) as clients:
        deployment.pod(1).delete(0)
        clients.wait_for_progress()
        deployment.kubernetes.wait_until_ready()  # an update would not wait for lower ordinals
        rolled = deployment.upgrade(settings={"log-level": "debug"})
    return f"started in {started:.1f} s, recreated in {rolled:.1f} s; {deployment.summary}"


@SCENARIOS.add
def late_dns(deployment: Deployment) -> str:
    """The pods' DNS names do not resolve at first. Each pod logs that once and waits."""
    manifests = render()
    peers = [each for each in manifests if each["metadata"]["name"] == f"{SET}-peers"]
    deployment.kubernetes.install(each for each in manifests if each not in peers)
    logs = [deployment.pod(ordinal).log_path for ordinal in range(3)]

    def lines(log: Path) -> int:
        return log.read_text().count("cannot resolve")

    eventually("every pod logs it", lambda: all(map(lines, logs)), TIMEOUT_SECONDS)
    time.sleep(5)  # the message must not repeat during this time
    counts = [*map(lines, logs)]
    assert counts == [1, 1, 1], counts
    began = time.monotonic()
    deployment.kubernetes.apply(peers)
    deployment.kubernetes.wait_until_ready()
    seconds = time.monotonic() - began
    return f"each pod logs it once, and all are ready {seconds:.1f} s after the names resolve"


@SCENARIOS.add
def scale(deployment: Deployment) -> str:
    """Scale to five pods and back to three with the chart."""
    deployment.install()
    with deployment.clients():
        up = deployment.upgrade(replicas=5)
        assert len(deployment.members()) == 5, deployment.members()
        down = deployment.upgrade(replicas=3)
        assert deployment.members() == THREE, deployment.members()
    return f"to five pods in {up:.1f} s, back to three in {down:.1f} s; {deployment.summary}"


@SCENARIOS.add
def kill_two(deployment: Deployment) -> str:
    """Delete two of three pods at once, without a grace period."""
    deployment.install()
    with deployment.clients() as clients:
        began = time.monotonic()
        for ordinal in (0, 2):
            deployment.pod(ordinal).delete(0)
        clients.wait_for_progress()
        served = time.monotonic() - began
        deployment.kubernetes.wait_until_ready()
        ready = time.monotonic() - began
    return (
        f"writes again after {served:.1f} s, three pods after {ready:.1f} s; {deployment.summary}"
    )


@SCENARIOS.add
def kill_all(deployment: Deployment) -> str:
    """Delete all three pods at once. Each returns with a new address."""
    deployment.install()
    with deployment.clients() as clients:
        began = time.monotonic()
        for ordinal in range(3):
            deployment.pod(ordinal).delete(0)
        clients.wait_for_progress()
        served = time.monotonic() - began
        deployment.kubernetes.wait_until_ready()
        ready = time.monotonic() - began
    return (
        f"writes again after {served:.1f} s, three pods after {ready:.1f} s; {deployment.summary}"
    )


@SCENARIOS.add
def kubectl_scale(deployment: Deployment) -> str:
    """``kubectl scale`` removes two of five pods; the operator then removes their members."""
    deployment.install(replicas=5)
    with deployment.clients() as clients:
        deployment.kubernetes.scale(SET, 3)
        deployment.kubernetes.wait_until_ready()
        clients.wait_for_progress()
        assert len(deployment.members()) == 5, deployment.members()
        for member in ("anchor-4", "anchor-3"):
            deployment.run_cli("member", "remove", member)
        assert deployment.members() == THREE, deployment.members()
    return f"five members keep serving with three pods, then shrink to three; {deployment.summary}"


@SCENARIOS.add
def upgrade(deployment: Deployment) -> str:
    """Upgrade from the latest release to this version, one pod at a time."""
    deployment.install(image={"tag": "released"})
    with deployment.clients():
        seconds = deployment.upgrade()
    assert deployment.summary is not None
    assert deployment.summary.gap_seconds < MAX_GAP_SECONDS, f"{deployment.summary}: too long a gap"
    return f"three pods in {seconds:.1f} s; {deployment.summary}"


@SCENARIOS.add
def drain(deployment: Deployment) -> str:
    """Drain one pod's node during a rolling upgrade."""
    deployment.install(image={"tag": "released"})
    with deployment.clients():
        began = time.monotonic()
        deployment.begin_upgrade()
        pod = deployment.pod(1)
        eventually("the upgrade is under way", lambda: not deployment.pod(2).is_ready)
        assert not deployment.kubernetes.evict(pod), "two pods are down"
        eventually(
            "evicted",
            lambda: pod.is_terminating or deployment.kubernetes.evict(pod),
            TIMEOUT_SECONDS,
        )
        waited = time.monotonic() - began
        deployment.kubernetes.wait_until_ready()
        ready = time.monotonic() - began
    return f"evicted after {waited:.1f} s, all upgraded after {ready:.1f} s; {deployment.summary}"


@SCENARIOS.add
def lose_volume(deployment: Deployment) -> str:
    """One pod loses its volume and all of its data."""
    deployment.install()
    with deployment.clients():
        before = deployment.kubernetes.volumes.claim(VOLUME)
        deployment.kubernetes.volumes.lose(VOLUME)
        began = time.monotonic()
        deployment.recreate(1)
        eventually("it has another volume", lambda: deployment.pod(1).is_ready, TIMEOUT_SECONDS)
        seconds = time.monotonic() - began
        assert deployment.kubernetes.volumes.claim(VOLUME) is not before
        assert deployment.members() == THREE, deployment.members()
    return f"the member is replaced after {seconds:.1f} s; {deployment.summary}"


@SCENARIOS.add
def secure(deployment: Deployment) -> str:
    """Use TLS with certificates that the chart issues, and renew them while clients write."""
    started = deployment.install(secure=True)
    with deployment.clients():
        before = deployment.kubernetes.find("Secret", f"{SET}-secure")
        rolled = deployment.upgrade(secure=True, settings={"log-level": "debug"})
        assert deployment.kubernetes.find("Secret", f"{SET}-secure") != before
    return f"started in {started:.1f} s, recreated in {rolled:.1f} s; {deployment.summary}"


@SCENARIOS.add
def lose_node(deployment: Deployment) -> str:
    """The leader's host loses power, so its connections are not closed."""
    deployment.install()
    with deployment.clients() as clients:
        leader = deployment.leader()
        began = time.monotonic()
        leader.lose_power()
        clients.wait_for_progress()
        served = time.monotonic() - began
        leader.delete(0)  # Kubernetes would wait for the host, so delete the pod manually
        deployment.kubernetes.wait_until_ready()
    return f"all write again after {served:.1f} s; {deployment.summary}"


@SCENARIOS.add
def even_and_single(deployment: Deployment) -> str:
    """Scale from two pods to four, then to one."""
    deployment.install(replicas=2)
    with deployment.clients():
        seconds = [deployment.upgrade(replicas=count) for count in (4, 1)]
        assert deployment.members() == {f"{SET}-0"}, deployment.members()
    up, down = seconds
    return f"from two pods to four in {up:.1f} s, to one in {down:.1f} s; {deployment.summary}"


@SCENARIOS.add
def downgrade(deployment: Deployment) -> str:
    """Upgrade with the protocol pinned to the release's, then downgrade."""
    released, protocol = {"tag": "released"}, RELEASED[-1].protocol
    deployment.install(image=released)
    with deployment.clients():
        there = deployment.upgrade(settings={"stay-at-protocol": protocol})
        assert deployment.status()["protocol_version"] == protocol
        back = deployment.upgrade(image=released)
    return f"upgraded in {there:.1f} s, downgraded in {back:.1f} s; {deployment.summary}"


@SCENARIOS.add
def restore(deployment: Deployment) -> str:
    """Back up with the chart's job, lose all volumes, and restore as the manual describes."""
    kubernetes = deployment.kubernetes
    deployment.install(backup={"schedule": "0 3 * * *"})
    deployment.run_cli("put", "greeting", "hello")
    began = time.monotonic()
    name = kubernetes.run_cron_job(f"{SET}-backup")
    saved = time.monotonic() - began
    kubernetes.scale(SET, 0)
    eventually("no pod is left", lambda: not kubernetes.pods(), TIMEOUT_SECONDS)
    for ordinal in range(3):
        kubernetes.volumes.lose(f"data-{SET}-{ordinal}")
    began = time.monotonic()
    written = (plain.DIRECTORY / "restore.yaml").read_text().replace("/NAME.", f"/{name}.")
    claim, job = yaml.safe_load_all(written)
    kubernetes.apply([claim])
    kubernetes.run_job(job)
    kubernetes.scale(SET, 3)
    kubernetes.wait_until_ready()
    restored = time.monotonic() - began
    found = deployment.run_cli("get", "greeting")
    assert found == "hello", found
    return f"saved in {saved:.1f} s, restored to three pods in {restored:.1f} s"


@SCENARIOS.add
def network_policy(deployment: Deployment) -> str:
    """A pod that is not a member can reach the client port but not the peer port."""
    deployment.install()
    host = f"{SET}-0.{SET}-peers"
    deployment.kubernetes.run_job(job_of(f"connect(('{host}', 8001), 5)"))
    deployment.kubernetes.run_job(
        job_of(
            f"try: connect(('{host}', 7001), 2)",
            "except TimeoutError: pass",
            "else: sys.exit('it got in')",
        )
    )
    return "other pods reach the client port but not the peer port"


def job_of(*lines: str) -> Manifest:
    """Return a job that runs the given lines of Python."""
    program = "\n".join(("import sys", "from socket import create_connection as connect", *lines))
    container = {"name": "only", "image": "anchor:latest", "command": ["python3", "-c", program]}
    pod = {"spec": {"containers": [container], "restartPolicy": "Never"}}
    return {
        "kind": "Job",
        "metadata": {"name": "job"},
        "spec": {"template": pod, "backoffLimit": 0},
    }
