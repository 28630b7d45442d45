"""Scenarios for the chart. Each starts from an empty cluster and returns a one-line summary."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import yaml

from tests.cluster.processes import eventually
from tests.kubernetes import plain
from tests.kubernetes.rendering import render
from tests.kubernetes.story import SET, VOLUME, Scenarios
from tests.released.versions import RELEASED

if TYPE_CHECKING:
    from pathlib import Path

    from tests.kubernetes.story import Story
    from tests.kubernetes.volumes import Manifest

PATIENCE_SECONDS = 180.0
GAP_MAX_SECONDS = 2.0  # the longest write outage allowed during an upgrade
THREE = {f"{SET}-{ordinal}" for ordinal in range(3)}

SCENARIOS = Scenarios()


@SCENARIOS.add
def short(story: Story) -> str:
    """Start three pods, kill one, then roll all of them. Short enough for CI."""
    started = story.install()
    with story.clients() as clients:
        story.pod(1).delete(0)
        clients.go_on()
        story.kubernetes.wait_until_whole()  # a rolling update would not wait for lower ordinals
        rolled = story.upgrade(settings={"log-level": "debug"})
    return f"three pods start in {started:.1f} s, are recreated in {rolled:.1f} s; {story.seen}"


@SCENARIOS.add
def names_late(story: Story) -> str:
    """The pods' DNS names do not resolve at first. Each pod logs that once and waits."""
    manifests = render()
    peers = [each for each in manifests if each["metadata"]["name"] == f"{SET}-peers"]
    story.kubernetes.install(each for each in manifests if each not in peers)
    logs = [story.pod(ordinal).log_path for ordinal in range(3)]

    def lines(log: Path) -> int:
        return log.read_text().count("no address is known yet")

    eventually("every pod logs it", lambda: all(map(lines, logs)), PATIENCE_SECONDS)
    time.sleep(5)  # the message must not repeat during this time
    said = [*map(lines, logs)]
    assert said == [1, 1, 1], said
    began = time.monotonic()
    story.kubernetes.apply(peers)
    story.kubernetes.wait_until_whole()
    seconds = time.monotonic() - began
    return f"each pod logs it once, and all are ready {seconds:.1f} s after the names resolve"


@SCENARIOS.add
def scale(story: Story) -> str:
    """Scale to five pods and back to three with the chart."""
    story.install()
    with story.clients():
        up = story.upgrade(replicas=5)
        assert len(story.members()) == 5, story.members()
        down = story.upgrade(replicas=3)
        assert story.members() == THREE, story.members()
    return f"to five pods in {up:.1f} s, back to three in {down:.1f} s; {story.seen}"


@SCENARIOS.add
def kill_two(story: Story) -> str:
    """Delete two of three pods at once, without a grace period."""
    story.install()
    with story.clients() as clients:
        began = time.monotonic()
        for ordinal in (0, 2):
            story.pod(ordinal).delete(0)
        clients.go_on()
        served = time.monotonic() - began
        story.kubernetes.wait_until_whole()
        whole = time.monotonic() - began
    return f"writes again after {served:.1f} s, three pods after {whole:.1f} s; {story.seen}"


@SCENARIOS.add
def kill_all(story: Story) -> str:
    """Delete all three pods at once. Each returns with a new address."""
    story.install()
    with story.clients() as clients:
        began = time.monotonic()
        for ordinal in range(3):
            story.pod(ordinal).delete(0)
        clients.go_on()
        served = time.monotonic() - began
        story.kubernetes.wait_until_whole()
        whole = time.monotonic() - began
    return f"writes again after {served:.1f} s, three pods after {whole:.1f} s; {story.seen}"


@SCENARIOS.add
def scale_bare(story: Story) -> str:
    """``kubectl scale`` removes two of five pods; the operator then removes their members."""
    story.install(replicas=5)
    with story.clients() as clients:
        story.kubernetes.scale(SET, 3)
        story.kubernetes.wait_until_whole()
        clients.go_on()
        assert len(story.members()) == 5, story.members()
        for member in ("anchor-4", "anchor-3"):
            story.ask("member", "remove", member)
        assert story.members() == THREE, story.members()
    return f"five members keep serving with three pods, then shrink to three; {story.seen}"


@SCENARIOS.add
def upgrade(story: Story) -> str:
    """Upgrade from the latest release to this version, one pod at a time."""
    story.install(image={"tag": "released"})
    with story.clients():
        seconds = story.upgrade()
    assert story.seen is not None
    assert story.seen.gap_seconds < GAP_MAX_SECONDS, f"{story.seen}: too long a gap"
    return f"three pods in {seconds:.1f} s; {story.seen}"


@SCENARIOS.add
def drain(story: Story) -> str:
    """Drain one pod's node during a rolling upgrade."""
    story.install(image={"tag": "released"})
    with story.clients():
        began = time.monotonic()
        story.begin_upgrade()
        pod = story.pod(1)
        eventually("the upgrade is under way", lambda: not story.pod(2).is_ready)
        assert not story.kubernetes.evict(pod), "two pods are down"
        eventually(
            "evicted", lambda: pod.is_ending or story.kubernetes.evict(pod), PATIENCE_SECONDS
        )
        waited = time.monotonic() - began
        story.kubernetes.wait_until_whole()
        whole = time.monotonic() - began
    return f"evicted after {waited:.1f} s, all upgraded after {whole:.1f} s; {story.seen}"


@SCENARIOS.add
def lose_volume(story: Story) -> str:
    """One pod loses its volume and all of its data."""
    story.install()
    with story.clients():
        before = story.kubernetes.volumes.claim(VOLUME)
        story.kubernetes.volumes.lose(VOLUME)
        began = time.monotonic()
        story.renew(1)
        eventually("it has another volume", lambda: story.pod(1).is_ready, PATIENCE_SECONDS)
        seconds = time.monotonic() - began
        assert story.kubernetes.volumes.claim(VOLUME) is not before
        assert story.members() == THREE, story.members()
    return f"the member is replaced after {seconds:.1f} s; {story.seen}"


@SCENARIOS.add
def secure(story: Story) -> str:
    """Use TLS with certificates that the chart issues, and renew them while clients write."""
    started = story.install(secure=True)
    with story.clients():
        before = story.kubernetes.find("Secret", f"{SET}-secure")
        rolled = story.upgrade(secure=True, settings={"log-level": "debug"})
        assert story.kubernetes.find("Secret", f"{SET}-secure") != before
    return (
        f"certificates and three pods in {started:.1f} s, recreated in {rolled:.1f} s; {story.seen}"
    )


@SCENARIOS.add
def lose_node(story: Story) -> str:
    """The leader's host loses power, so its connections are not closed."""
    story.install()
    with story.clients() as clients:
        leader = story.leader()
        began = time.monotonic()
        leader.lose_power()
        clients.go_on()
        served = time.monotonic() - began
        leader.delete(0)  # Kubernetes would wait for the host, so delete the pod manually
        story.kubernetes.wait_until_whole()
    return f"all write again after {served:.1f} s; {story.seen}"


@SCENARIOS.add
def numbers(story: Story) -> str:
    """Scale from two pods to four, then to one."""
    story.install(replicas=2)
    with story.clients():
        seconds = [story.upgrade(replicas=count) for count in (4, 1)]
        assert story.members() == {f"{SET}-0"}, story.members()
    up, down = seconds
    return f"from two pods to four in {up:.1f} s, to one in {down:.1f} s; {story.seen}"


@SCENARIOS.add
def there_and_back(story: Story) -> str:
    """Upgrade with the protocol pinned to the release's, then downgrade."""
    released, protocol = {"tag": "released"}, RELEASED[-1].protocol
    story.install(image=released)
    with story.clients():
        there = story.upgrade(settings={"stay-at-protocol": protocol})
        assert story.status()["protocol_version"] == protocol
        back = story.upgrade(image=released)
    return f"upgraded in {there:.1f} s, downgraded in {back:.1f} s; {story.seen}"


@SCENARIOS.add
def restore(story: Story) -> str:
    """Back up with the chart's job, lose all volumes, and restore as the manual describes."""
    kubernetes = story.kubernetes
    story.install(backup={"schedule": "0 3 * * *"})
    story.ask("put", "greeting", "hello")
    began = time.monotonic()
    name = kubernetes.run_cron_job(f"{SET}-backup")
    saved = time.monotonic() - began
    kubernetes.scale(SET, 0)
    eventually("no pod is left", lambda: not kubernetes.pods(), PATIENCE_SECONDS)
    for ordinal in range(3):
        kubernetes.volumes.lose(f"data-{SET}-{ordinal}")
    began = time.monotonic()
    written = (plain.DIRECTORY / "restore.yaml").read_text().replace("/NAME.", f"/{name}.")
    claim, job = yaml.safe_load_all(written)
    kubernetes.apply([claim])
    kubernetes.run_job(job)
    kubernetes.scale(SET, 3)
    kubernetes.wait_until_whole()
    restored = time.monotonic() - began
    found = story.ask("get", "greeting")
    assert found == "hello", found
    return f"saved in {saved:.1f} s, restored to three pods in {restored:.1f} s"


@SCENARIOS.add
def strangers(story: Story) -> str:
    """A pod that is not a member can reach the client port but not the peer port."""
    story.install()
    host = f"{SET}-0.{SET}-peers"
    story.kubernetes.run_job(job_of(f"connect(('{host}', 8001), 5)"))
    story.kubernetes.run_job(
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
