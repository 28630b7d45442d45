"""The simulated StatefulSet controller behaves like the real one."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from tests.kubernetes.controller import StatefulSet, revision_of
from tests.kubernetes.specification import expand

if TYPE_CHECKING:
    from tests.kubernetes.pods import Pod
    from tests.kubernetes.volumes import Manifest


class FakePod:
    """A pod that becomes ready when the test says so, and disappears when deleted."""

    def __init__(self, manifest: Manifest) -> None:
        self.manifest = manifest
        self.name = manifest["metadata"]["name"]
        self.is_ready = self.is_gone = False

    def delete(self) -> None:
        """Disappear immediately."""
        self.is_ready, self.is_gone = False, True


class Harness:
    """A StatefulSet of fake pods that records deleted claims."""

    def __init__(self, replicas: int, policy: str = "Parallel") -> None:
        self.lost: list[str] = []
        self.set = StatefulSet(manifest(replicas, policy), self._create, self.lost.append)

    @staticmethod
    def _create(pod_manifest: Manifest) -> Pod:
        return cast("Pod", FakePod(pod_manifest))

    def step(self, *ready: int) -> list[str]:
        """Mark pods ready, reconcile once, and return each existing pod's ordinal and note."""
        for ordinal in ready:
            cast("FakePod", self.set.pods[ordinal]).is_ready = True
        self.set.step()
        existing = {ordinal: pod for ordinal, pod in self.set.pods.items() if not pod.is_gone}
        return [
            f"{n}{existing[n].manifest['metadata']['labels']['note']}" for n in sorted(existing)
        ]


def manifest(replicas: int, policy: str = "Parallel", note: str = "a", kept: str = "") -> Manifest:
    """Return a StatefulSet whose pods carry the label ``note``."""
    spec: Manifest = {"replicas": replicas, "podManagementPolicy": policy, "serviceName": "peers"}
    spec["template"] = {"metadata": {"labels": {"note": note}}, "spec": {}}
    spec["volumeClaimTemplates"] = [{"metadata": {"name": "data"}}]
    if kept:
        spec["persistentVolumeClaimRetentionPolicy"] = {"whenScaled": kept}
    return {"kind": "StatefulSet", "metadata": {"name": "db"}, "spec": spec}


def test_pods_start_in_parallel_or_in_order_by_policy() -> None:
    assert Harness(3).step() == ["0a", "1a", "2a"]
    in_order = Harness(3, "OrderedReady")
    assert in_order.step() == ["0a"]
    assert in_order.step() == ["0a"]
    assert in_order.step(0) == ["0a", "1a"]


def test_an_update_starts_at_the_highest_ordinal_and_waits_for_each_pod() -> None:
    """A pod that the update has not reached is recreated from the old template."""
    harness = Harness(3)
    harness.step()
    harness.step(0, 1, 2)
    harness.set.apply(manifest(3, note="b"))
    assert harness.step() == ["0a", "1a"]
    assert harness.step() == ["0a", "1a", "2b"]
    harness.set.pods[1].delete()
    assert harness.step() == ["0a", "1a", "2b"]
    assert harness.step(1, 2) == ["0a", "2b"]
    assert harness.step() == ["0a", "1b", "2b"]


def test_an_update_does_not_wait_for_lower_ordinals() -> None:
    """With ``Parallel``, the last pod is deleted even while another is down."""
    harness = Harness(3)
    harness.step()
    harness.step(1, 2)
    harness.set.apply(manifest(3, note="b"))
    assert harness.step() == ["0a", "1a"]


def test_claims_are_kept_unless_the_retention_policy_deletes_them() -> None:
    for kept, lost in (("Retain", []), ("Delete", ["data-db-2"])):
        harness = Harness(3)
        harness.step()
        harness.set.apply(manifest(2, kept=kept))
        assert harness.step() == ["0a", "1a"]
        harness.step()
        assert harness.lost == lost


def test_only_a_template_change_recreates_pods() -> None:
    assert revision_of(manifest(3)) == revision_of(manifest(5))
    assert revision_of(manifest(3)) != revision_of(manifest(3, note="b"))


def test_variables_are_expanded_in_commands() -> None:
    known = {"POD": "db-0"}
    assert expand("--id=$(POD) $(OTHER) $$(POD) $POD", known) == "--id=db-0 $(OTHER) $(POD) $POD"
