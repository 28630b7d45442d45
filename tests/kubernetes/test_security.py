"""Upgrades and rollbacks that could open a release or lock its clients out."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from tests.kubernetes.images import released_chart
from tests.kubernetes.programs import CommandError
from tests.kubernetes.rendering import CHART
from tests.kubernetes.steps import paste, runbook

if TYPE_CHECKING:
    from pathlib import Path

    from tests.kubernetes.cluster import Kubernetes

pytestmark = pytest.mark.system

PERMISSIVE = "--set=secure=true,settings.secure-mode=permissive"


class Release:
    """A release whose pods cannot start, for tests of what Helm applies."""

    def __init__(self, kubernetes: Kubernetes, chart: Path, *flags: str) -> None:
        self._kubernetes = kubernetes
        kubernetes.kubectl("create", "quota", "no-pods", "--hard=pods=0")
        kubernetes.helm("install", "anchor", chart, "--no-hooks", *flags)

    def upgrade(self, *flags: str) -> set[str]:
        """Upgrade to this chart, and return the node's security settings."""
        self._kubernetes.helm("upgrade", "anchor", CHART, "--no-hooks", *flags)
        pod = self._kubernetes.get("statefulset/anchor")["spec"]["template"]["spec"]
        (node,) = pod["containers"]
        words = node["args"] + [variable["name"] for variable in node["env"]]
        return {word for word in words if "secure" in word.lower()}

    def error(self, *flags: str) -> str:
        """Return the error of an upgrade that must fail."""
        with pytest.raises(CommandError) as caught:
            self.upgrade(*flags)
        return str(caught.value).strip()


@pytest.fixture(scope="module")
def old_chart() -> Path:
    """The last chart that had a default for ``secure``."""
    return released_chart("0.11.0")


def test_a_plain_release_stays_open_to_its_clients(old_chart: Path, kubernetes: Kubernetes) -> None:
    release = Release(kubernetes, old_chart)
    for flags in ((), ("--reset-then-reuse-values",), ("--set=image.tag=new",)):
        assert release.error(*flags).endswith("--set secure=false")
    assert "would be locked out" in release.error("--set=secure=true")
    for _ in range(2):  # the old chart's default is among the reused values
        assert release.upgrade("--reuse-values") == {"ANCHOR_INSECURE"}
    assert release.upgrade("--set=secure=false") == {"ANCHOR_INSECURE"}


def test_a_strict_release_is_opened_only_through_permissive_mode(
    old_chart: Path, kubernetes: Kubernetes
) -> None:
    release = Release(kubernetes, old_chart, "--set=secure=true")
    assert release.error("--set=image.tag=new").endswith("--set secure=true")
    assert "would serve its data to anyone" in release.error("--set=secure=false")
    for flags in ((), ("--reuse-values",), ("--set=secure=true",)):
        assert release.upgrade(*flags) == {"ANCHOR_SECURE"}
    assert release.upgrade(PERMISSIVE) == {"ANCHOR_SECURE", "--secure-mode=permissive"}
    assert release.upgrade("--reuse-values", "--set=secure=false") == {"ANCHOR_INSECURE"}


def test_a_permissive_release_becomes_strict_only_on_request(
    old_chart: Path, kubernetes: Kubernetes
) -> None:
    release = Release(kubernetes, old_chart, PERMISSIVE)
    assert release.error("--reset-values").endswith(PERMISSIVE.removeprefix("--set="))
    assert "settings.secure-mode=strict" in release.error("--set=secure=true")
    assert release.upgrade("--reuse-values") == {"ANCHOR_SECURE", "--secure-mode=permissive"}
    strict = release.upgrade("--reuse-values", "--set=settings.secure-mode=strict")
    assert strict == {"ANCHOR_SECURE", "--secure-mode=strict"}
    assert release.upgrade("--set=secure=true") == {"ANCHOR_SECURE"}


def test_a_reused_duration_needs_a_unit(old_chart: Path, kubernetes: Kubernetes) -> None:
    release = Release(kubernetes, old_chart, "--set=settings.history=3600000")
    assert "it meant 3600000ms" in release.error("--reuse-values")
    assert release.upgrade("--reuse-values", "--set=settings.history=1h") == {"ANCHOR_INSECURE"}


@pytest.mark.extended
@pytest.mark.long
def test_a_running_release_is_secured_and_opened_again(kubernetes: Kubernetes) -> None:
    kubernetes.install()
    kubernetes.anchor("put", "key", "kept")
    with kubernetes.clients():
        paste(kubernetes, runbook("permissive"))
        kubernetes.wait_until_ready()
    with kubernetes.clients():  # these have the token
        paste(kubernetes, runbook("strict"))
        kubernetes.wait_until_ready()
    with pytest.raises(CommandError, match="anchor-members"):
        kubernetes.helm("rollback", "anchor", "1")
    assert "anyone could read" in kubernetes.logs("anchor-members-*")
    with pytest.raises(CommandError, match="TLS"):
        kubernetes.anchor("get", "key", "--endpoints=http://localhost:8001")

    kubernetes.helm("rollback", "anchor", "2", "--wait")
    kubernetes.wait_until_ready()
    kubernetes.upgrade("--reuse-values", secure=False)
    kubernetes.wait_until_ready()
    assert kubernetes.anchor("get", "key").strip() == "kept"
