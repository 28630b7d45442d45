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


class Watched:
    """A StatefulSet of fake pods that records deleted claims."""

    def __init__(self, replicas: int, policy: str = "Parallel") -> None:
        self.lost: list[str] = []
        self.set = StatefulSet(manifest(replicas, policy), self._create, self.lost.append)

    @staticmethod
    def _create(made_of: Manifest) -> Pod:
        return cast("Pod", FakePod(made_of))

    def step(self, *ready: int) -> list[str]:
        """Mark pods ready, reconcile once, and return each existing pod's ordinal and note."""
        for ordinal in ready:
            cast("FakePod", self.set.pods[ordinal]).is_ready = True
        self.set.step()
        there = {ordinal: pod for ordinal, pod in self.set.pods.items() if not pod.is_gone}
        return [f"{n}{there[n].manifest['metadata']['labels']['note']}" for n in sorted(there)]


def manifest(replicas: int, policy: str = "Parallel", note: str = "a", kept: str = "") -> Manifest:
    """Return a StatefulSet whose pods carry the label ``note``."""
    spec: Manifest = {"replicas": replicas, "podManagementPolicy": policy, "serviceName": "peers"}
    spec["template"] = {"metadata": {"labels": {"note": note}}, "spec": {}}
    spec["volumeClaimTemplates"] = [{"metadata": {"name": "data"}}]
    if kept:
        spec["persistentVolumeClaimRetentionPolicy"] = {"whenScaled": kept}
    return {"kind": "StatefulSet", "metadata": {"name": "db"}, "spec": spec}


def test_pods_start_together_or_one_after_the_other() -> None:
    assert Watched(3).step() == ["0a", "1a", "2a"]
    in_order = Watched(3, "OrderedReady")
    assert in_order.step() == ["0a"]
    assert in_order.step() == ["0a"]
    assert in_order.step(0) == ["0a", "1a"]


def test_an_update_goes_down_from_the_last_and_waits_for_each() -> None:
    """A pod that the update has not reached is recreated from the old template."""
    watched = Watched(3)
    watched.step()
    watched.step(0, 1, 2)
    watched.set.apply(manifest(3, note="b"))
    assert watched.step() == ["0a", "1a"]
    assert watched.step() == ["0a", "1a", "2b"]
    watched.set.pods[1].delete()
    assert watched.step() == ["0a", "1a", "2b"]
    assert watched.step(1, 2) == ["0a", "2b"]
    assert watched.step() == ["0a", "1b", "2b"]


def test_an_update_does_not_wait_for_those_below() -> None:
    """With ``Parallel``, the last pod is deleted even while another is down."""
    watched = Watched(3)
    watched.step()
    watched.step(1, 2)
    watched.set.apply(manifest(3, note="b"))
    assert watched.step() == ["0a", "1a"]


def test_claims_stay_unless_the_manifest_gives_them_up() -> None:
    for kept, lost in (("Retain", []), ("Delete", ["data-db-2"])):
        watched = Watched(3)
        watched.step()
        watched.set.apply(manifest(2, kept=kept))
        assert watched.step() == ["0a", "1a"]
        watched.step()
        assert watched.lost == lost


def test_only_what_pods_are_made_of_makes_them_anew() -> None:
    assert revision_of(manifest(3)) == revision_of(manifest(5))
    assert revision_of(manifest(3)) != revision_of(manifest(3, note="b"))


def test_variables_are_put_into_commands() -> None:
    known = {"POD": "db-0"}
    assert expand("--id=$(POD) $(OTHER) $$(POD) $POD", known) == "--id=db-0 $(OTHER) $(POD) $POD"
