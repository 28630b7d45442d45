"""Pods, hosts and volumes fail while clients read and write."""

from __future__ import annotations

import json
import shutil
from contextlib import contextmanager
from typing import TYPE_CHECKING

import pytest

from tests.kubernetes.programs import CommandError, run
from tests.support.cluster.loop_disk import fill
from tests.support.waiting import eventually

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.kubernetes.cluster import Kubernetes

pytestmark = [pytest.mark.extended, pytest.mark.long]

PODS = {"anchor-0", "anchor-1", "anchor-2"}


def test_killed_pods_return_at_new_addresses(kubernetes: Kubernetes) -> None:
    kubernetes.install()
    with kubernetes.clients() as clients:
        for pods in ({"anchor-0", "anchor-2"}, PODS):
            kubernetes.kill(*pods)
            kubernetes.wait_until_ready()
            clients.wait_for_progress()


def test_writes_continue_when_the_leaders_host_is_lost(kubernetes: Kubernetes) -> None:
    kubernetes.install()
    with kubernetes.clients() as clients:
        leader = eventually("there is a leader", lambda: kubernetes.status()["leader_id"])
        kubernetes.disconnect(leader)
        clients.wait_for_progress()
        kubernetes.kill(leader)
        kubernetes.wait_until_ready()


def test_a_drain_evicts_one_member_at_a_time(kubernetes: Kubernetes) -> None:
    def evict(pod: str) -> None:
        path = f"/api/v1/namespaces/{kubernetes.namespace}/pods/{pod}/eviction"
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
        kubernetes.kubectl("create", "--raw", path, "--filename=-", stdin=json.dumps(eviction))

    kubernetes.install()
    allowed = "--for=jsonpath={.status.disruptionsAllowed}=1"
    with kubernetes.clients(), kubernetes.pending_pods():
        kubernetes.kubectl("wait", "pdb/anchor", allowed, "--timeout=4m")
        evict("anchor-2")
        with pytest.raises(CommandError, match="disruption budget"):
            evict("anchor-1")
        eventually("the pod has stopped", lambda: "exited with 0" in kubernetes.logs("anchor-2"))


def test_a_member_that_lost_its_volume_is_replaced(kubernetes: Kubernetes) -> None:
    kubernetes.install()
    before = kubernetes.volume("data-anchor-1")
    with kubernetes.clients():
        kubernetes.kubectl("delete", "pvc/data-anchor-1", "pod/anchor-1")
        kubernetes.wait_until_ready()
    assert kubernetes.volume("data-anchor-1") != before
    assert kubernetes.members() == PODS


@contextmanager
def mounted(target: Path, *arguments: str | Path) -> Iterator[None]:
    """Cover a volume for the containers that start during the block."""
    run("mount", *arguments, target)
    try:
        yield
    finally:
        run("umount", target)


def test_a_pod_names_the_fault_of_its_volume_and_recovers(kubernetes: Kubernetes) -> None:
    def restart_and_expect(cause: str) -> None:
        kubernetes.kill("anchor-1")
        eventually(f"the pod logs {cause!r}", lambda: cause in kubernetes.logs("anchor-1"))
        clients.wait_for_progress()
        assert not kubernetes.is_ready("anchor-1")

    kubernetes.install()
    other, own = (kubernetes.volume(f"data-anchor-{ordinal}") for ordinal in (0, 1))
    snapshot = other.with_suffix(".snapshot")
    with kubernetes.clients() as clients:
        with kubernetes.pending_pods():
            kubernetes.kill("anchor-0")
            shutil.copytree(other, snapshot)
        kubernetes.wait_until_ready()
        with mounted(own, "--bind", "--read-only", own):
            restart_and_expect("read-only")
        with mounted(own, "--bind", other):
            restart_and_expect("is in use")
        with mounted(own, "--bind", snapshot):
            restart_and_expect("belongs to")
        # The right group on the volume's root keeps `fsGroup` from being applied.
        with mounted(own, "--types=tmpfs", f"--options=mode=755,gid={own.stat().st_gid}", "tmpfs"):
            restart_and_expect("denied")
        kubernetes.kill("anchor-1")
        kubernetes.wait_until_ready()


def test_a_pod_recovers_from_a_full_volume(kubernetes: Kubernetes) -> None:
    with kubernetes.pending_pods():
        kubernetes.install("--no-hooks", wait=False, volume={"storageClass": "immediate"})
        for condition in ("create", "jsonpath={.status.phase}=Bound"):
            kubernetes.kubectl("wait", "pvc/data-anchor-1", f"--for={condition}", "--timeout=4m")
        volume = kubernetes.volume("data-anchor-1")
        run("mount", "--types=tmpfs", "--options=size=256m,mode=755", "tmpfs", volume)
    kubernetes.wait_until_ready()
    with kubernetes.clients() as clients:
        fill(volume / "filling")
        kubernetes.kill("anchor-1")
        eventually("the pod logs it", lambda: "critically full" in kubernetes.logs("anchor-1"))
        clients.wait_for_progress()
        assert not kubernetes.is_ready("anchor-1")
        (volume / "filling").unlink()
        kubernetes.wait_until_ready()
