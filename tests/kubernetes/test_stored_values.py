"""The values that Helm has stored for a release. An upgrade keeps each of them, or fails."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from tests.kubernetes.images import released_chart
from tests.kubernetes.programs import CommandError
from tests.kubernetes.rendering import CHART

if TYPE_CHECKING:
    from pathlib import Path

    from tests.kubernetes.cluster import Kubernetes
    from tests.kubernetes.rendering import Manifest

pytestmark = pytest.mark.system

REUSE, RESET_THEN_REUSE = "--reuse-values", "--reset-then-reuse-values"
OWN_VALUES = "--set=backup.schedule=@yearly,settings.quota-bytes=3GiB,pod.priorityClassName=none"
"""No such priority class exists, so no pod is created."""
NO_IDS = "--set=" + ",".join(
    f"podSecurityContext.{field}=null" for field in ("runAsUser", "runAsGroup", "fsGroup")
)
"""For OpenShift, which assigns the IDs."""


def deploy(kubernetes: Kubernetes, chart: Path, *flags: str) -> list[Manifest]:
    """Install or upgrade the release, and return the pod specs of the members and the backups."""
    kubernetes.helm("upgrade", "--install", "anchor", chart, "--no-hooks", *flags)
    members = kubernetes.get("statefulset/anchor")["spec"]
    (backups,) = kubernetes.get("cronjobs")["items"]
    return [each["template"]["spec"] for each in (members, backups["spec"]["jobTemplate"]["spec"])]


def settings_of(pods: list[Manifest]) -> list[object]:
    """Return the fields of pod specs that come from the values."""
    found: list[object] = []
    for pod in pods:
        found += pod["securityContext"], pod["priorityClassName"]
        for container in pod.get("initContainers", []) + pod["containers"]:
            found += container.get("securityContext"), container["resources"], container.get("args")
    return found


@pytest.mark.parametrize("later_values", [(), (NO_IDS,)], ids=["defaults", "OpenShift"])
def test_a_release_that_began_with_0_7_must_take_the_defaults_once(
    kubernetes: Kubernetes, later_values: tuple[str, ...]
) -> None:
    deploy(kubernetes, released_chart("0.7.0"), OWN_VALUES, "--set=replicasBefore=3")
    before = deploy(kubernetes, released_chart("0.11.0"), REUSE, *later_values)
    assert before[0]["securityContext"]["runAsNonRoot"]
    assert ("runAsUser" in before[0]["securityContext"]) == (not later_values)

    with pytest.raises(CommandError, match=f"once with {RESET_THEN_REUSE}"):
        deploy(kubernetes, CHART, REUSE)
    for flags in ((RESET_THEN_REUSE, "--set=secure=false"), (REUSE,)):
        assert settings_of(deploy(kubernetes, CHART, *flags)) == settings_of(before)


@pytest.mark.parametrize(
    "values",
    [
        "--set=replicasBefore=5",
        NO_IDS,
        "--set=podSecurityContext=null,securityContext=null,jobResources=null",
        "--set=nameOverride=null,fullnameOverride=null",
    ],
    ids=["replicasBefore", "OpenShift", "no contexts", "no names"],
)
def test_a_release_of_0_11_keeps_its_values(kubernetes: Kubernetes, values: str) -> None:
    before = deploy(kubernetes, released_chart("0.11.0"), OWN_VALUES, values)
    for flags in ((REUSE,), (RESET_THEN_REUSE, "--set=secure=false")):
        assert settings_of(deploy(kubernetes, CHART, *flags)) == settings_of(before)
