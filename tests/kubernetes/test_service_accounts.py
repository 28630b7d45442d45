"""Runs the manual's page on the logins of pods, with the tokens of a real kube-apiserver.

Kubernetes issues no token for less than 10 minutes. So the test moves the clock of anchor's node
past each token's expiry, and replaces the token with one that lasts correspondingly longer.
"""

from __future__ import annotations

import shutil
import time
from functools import partial
from typing import TYPE_CHECKING

import jwt
import pytest

from tests.kubernetes.application import Shop
from tests.kubernetes.programs import CommandError
from tests.kubernetes.recipes import BLOCKS, with_service_account
from tests.support.cluster.clocks import HostClock
from tests.support.cluster.shims import compile_shim
from tests.support.waiting import eventually

if TYPE_CHECKING:
    from pathlib import Path

    from tests.kubernetes.cluster import Kubernetes
    from tests.kubernetes.control_plane import ControlPlane

pytestmark = [pytest.mark.extended, pytest.mark.long]


class Story(Shop):
    """One pod of the recipe with ``sync``, after the page's commands."""

    def __init__(self, kubernetes: Kubernetes) -> None:
        super().__init__(kubernetes)
        kubernetes.install(secure=True, replicas=1)
        self.user = f"k8s:system:serviceaccount:{kubernetes.namespace}:shop"
        self.run(BLOCKS["issuer"])
        self.run(BLOCKS["account"].replace(":default:", f":{kubernetes.namespace}:"))
        script, self.deployment = with_service_account("sync")
        self.deployment["spec"]["replicas"] = 1
        kubernetes.apply(script, self.deployment)
        self.expect("20", 1)
        (self.pod,) = self.pods()
        self.token_file = kubernetes.pod_volume(self.pod, "anchor") / "shop.token"

    def restart_node_with_clock(self, directory: Path) -> HostClock:
        """Replace anchor's pod with one whose wall clock the test can move."""
        volume = self.kubernetes.volume("data-anchor-0")
        shutil.copy(compile_shim("clock_jumps", directory), volume / "clock.so")
        clock = HostClock(volume / "clock", 0)
        variables = "LD_PRELOAD=/data/clock.so", "CLOCK_OFF_BY=/data/clock"
        self.kubernetes.kubectl("set", "env", "statefulset/anchor", *variables)
        self.kubernetes.wait_until_ready()
        return clock

    def rotate(self, seconds: int) -> None:
        """Replace the pod's token as a kubelet does, by switching a symbolic link."""
        flags = "--bound-object-kind=Pod", f"--bound-object-name={self.pod}", "--audience=anchor"
        token = self.kubernetes.kubectl("create", "token", "shop", f"--duration={seconds}s", *flags)
        target, link = (self.token_file.with_name(name) for name in (f"..{seconds}", "..link"))
        target.write_text(token)
        link.symlink_to(target.name)
        link.replace(self.token_file)

    def refusal(self, token: str) -> str:
        """Return the error for a read with this token, or "" if it succeeds."""
        (self.kubernetes.directory / "refused.token").write_text(token)
        try:
            self.run("secret() { cat refused.token; }; admin get shop/pool")
        except CommandError as error:
            return str(error)
        return ""


def claims_of(token: str) -> dict[str, int]:
    return dict(jwt.decode(token, options={"verify_signature": False}))


def test_sync_outlasts_its_tokens_and_a_new_signing_key(
    kubernetes: Kubernetes, control_plane: ControlPlane, tmp_path: Path
) -> None:
    story = Story(kubernetes)
    clock = story.restart_node_with_clock(tmp_path)
    for pool in (21, 22, 23):
        old = story.token_file.read_text()
        story.rotate(clock.offset_seconds + 1800)
        clock.set(claims_of(old)["exp"] - int(time.time()) + 1)
        # A node notices within a second that its clock has jumped.
        assert "expired at" in eventually("the token expires", partial(story.refusal, old))
        story.run(BLOCKS["change"].replace("50", str(pool)).replace("hosts 3", "hosts 1"))
        story.expect(str(pool), 1)
    assert not story.logging("authentication failed")
    assert story.user in story.run("admin log rollouts/shop/")

    control_plane.sign_with_new_key()
    old = story.token_file.read_text()
    story.rotate(clock.offset_seconds + 1800)
    clock.set(claims_of(old)["exp"] - int(time.time()) + 1)
    eventually("sync is refused", lambda: story.logging("has no key with the token's ID"))
    story.run("admin put shop/pool 24")
    story.expect("23", 1)
    story.run(BLOCKS["issuer"])
    story.expect("24", 1)
    assert not story.logging("kubelet: ")  # No container has exited.


def test_other_accounts_and_other_tokens_get_nothing(kubernetes: Kubernetes) -> None:
    story = Story(kubernetes)
    token = story.token_file.read_text()
    default = (kubernetes.pod_volume(story.pod, "kube-api-access-*") / "token").read_text()
    spec = story.deployment["spec"]["template"]["spec"]
    del spec["serviceAccountName"]
    story.deployment["metadata"]["name"] = "shop-other"
    kubernetes.apply(story.deployment)
    missing = f"there is no user {story.user.removesuffix('shop')}default"
    eventually("the other account is refused", lambda: story.logging(missing))
    assert story.logging("server: starting") == [story.pod]

    with pytest.raises(CommandError, match="less than 10 minutes"):
        story.rotate(599)
    assert claims_of(default)["exp"] - claims_of(default)["iat"] == 365 * 86_400
    assert "is for the audience" in story.refusal(default)
    story.run(BLOCKS["issuer"].replace("--audience anchor", '--audience "anchor,$url"'))
    assert "has a lifetime of over 25 hours" in story.refusal(default)
    story.run(BLOCKS["issuer"].replace('"$url"', "https://kubernetes.default.svc"))
    assert "https://kubernetes.default.svc.cluster.local is not trusted" in story.refusal(token)
    story.run(BLOCKS["issuer"])

    kubernetes.kubectl("delete", "serviceaccount", "shop")
    kubernetes.kill(story.pod)
    assert not story.refusal(token)
    story.run(f"admin user remove {story.user}")
    assert "was removed" in story.refusal(token)
