"""Runs the manual's page on pods as it is written, with ``shop.py`` as the application."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

import pytest

from tests.kubernetes.application import Shop
from tests.kubernetes.programs import CommandError
from tests.kubernetes.recipes import BLOCKS, manifests
from tests.support.waiting import eventually

if TYPE_CHECKING:
    from tests.kubernetes.cluster import Kubernetes

pytestmark = [pytest.mark.extended, pytest.mark.long]

*_SETUP, FIRST_KEY = BLOCKS["prepare"].splitlines()
WAIT = BLOCKS["change"].splitlines()[-1]


@pytest.fixture
def shop(kubernetes: Kubernetes) -> Shop:
    """The chart and the page's Secret. The prefix has no key yet."""
    kubernetes.install(secure=True, replicas=1)
    shop = Shop(kubernetes)
    shop.run("\n".join(_SETUP))
    return shop


@pytest.mark.parametrize(
    ("recipe", "bad", "error"),
    [
        ("exec", "crash", "exited with 1"),
        ("sync", "many", "python3 exited with 1"),
        ("signal", "crash", "python3 exited with 1"),
    ],
)
def test_pods_get_their_keys_and_a_bad_change_stops_at_the_first(
    shop: Shop, recipe: str, bad: str, error: str
) -> None:
    shop.kubernetes.apply(*manifests(recipe))
    eventually("all pods wait for a key", lambda: len(shop.logging("there are no keys")) == 3)
    assert not shop.logging("server: starting")
    shop.run(FIRST_KEY)
    shop.expect("20")
    shop.change("50")
    shop.expect("50")
    assert not shop.logging("kubelet: ")  # No container has exited.

    with pytest.raises(CommandError, match=error) as failure:
        shop.change(bad)
    shop.expect("50")
    (first,) = shop.logging(f"server: read {bad}")
    assert first in str(failure.value)
    (good,) = re.findall(r"revert shop/ --to (\d+)", str(failure.value))

    # The failure outlasts its pod, which stops without a kill.
    shop.kubernetes.kubectl("delete", "pod", first)
    shop.expect("50")
    assert shop.logging(f"server: read {bad}") == [first]
    assert not shop.logging("exited with 137")
    shop.run(BLOCKS["revert"].replace("42", good))
    shop.run(WAIT)
    shop.expect("50")


def test_a_sidecar_repairs_an_application_that_has_never_started(shop: Shop) -> None:
    shop.run(FIRST_KEY.replace("20", "crash"))
    shop.kubernetes.apply(*manifests("sync"))
    eventually("all servers have crashed", lambda: len(shop.logging("shop exited with 1")) == 3)
    shop.change("20")
    shop.expect("20")


@pytest.mark.parametrize("has_default_probe", [False, True])
def test_a_change_that_hangs_the_server_stops_at_the_first_pod(
    shop: Shop, *, has_default_probe: bool
) -> None:
    """The page's liveness probe leaves the repair to ``exec``. The default one is too early."""
    (deployment,) = manifests("exec")
    if has_default_probe:
        (container,) = deployment["spec"]["template"]["spec"]["containers"]
        del container["livenessProbe"]["failureThreshold"], container["lifecycle"]
        container["command"][container["command"].index("--min-uptime=10s")] = "--min-uptime=30s"
    shop.run(FIRST_KEY)
    shop.kubernetes.apply(deployment)
    shop.run(WAIT)
    error = "when exec was stopped" if has_default_probe else "is not healthy"
    with pytest.raises(CommandError, match=error):
        shop.change("hang")
    (first,) = shop.logging("server: read hang")
    shop.expect("20")
    assert shop.logging("server: read hang") == [first]
    assert shop.logging("failed its liveness probe") == ([first] if has_default_probe else [])
