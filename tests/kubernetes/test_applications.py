"""Runs the manual's page on pods as it is written, with ``shop.py`` as the application."""

from __future__ import annotations

import re
import shlex
from contextlib import closing
from http.client import HTTPConnection
from typing import TYPE_CHECKING

import pytest

from tests.kubernetes.programs import CommandError
from tests.kubernetes.recipes import BLOCKS, manifests
from tests.kubernetes.steps import paste
from tests.support.waiting import eventually

if TYPE_CHECKING:
    from tests.kubernetes.cluster import Kubernetes

pytestmark = pytest.mark.long

FUNCTIONS = BLOCKS["prepare"].partition("\n}\n")[0] + "\n}"
*_SETUP, FIRST_KEY = BLOCKS["prepare"].splitlines()
WAIT = BLOCKS["change"].splitlines()[-1]


class Shop:
    """The chart and the page's Secret. The prefix has no key yet."""

    def __init__(self, kubernetes: Kubernetes) -> None:
        self.kubernetes = kubernetes
        kubernetes.install(secure=True, replicas=1)
        self.run("\n".join(_SETUP))

    def run(self, commands: str) -> str:
        """Run commands. A real ``kubectl exec -i`` also lets the container open its input."""
        enter = shlex.join(self.kubernetes.exec_prefix("anchor-0"))
        kubectl = f"""kubectl() {{
            case "$*" in
                "exec -i anchor-0 -- "*) shift 4; chmod 666 /dev/stdin; {enter} "$@";;
                *) command kubectl "$@";;
            esac
        }}"""
        lines = "set -e", f"cd {self.kubernetes.directory}", kubectl, FUNCTIONS, commands
        return paste(self.kubernetes, "\n".join(lines))

    def change(self, pool: str) -> None:
        """Change the key and wait for the rollout, or raise CommandError."""
        self.run(BLOCKS["change"].replace("shop/pool 50", f"shop/pool {pool}"))

    def pods(self) -> dict[str, str]:
        """Return the address of each pod that is not being deleted."""
        found = self.kubernetes.get("pods", "--selector=app=shop")["items"]
        kept = (each for each in found if "deletionTimestamp" not in each["metadata"])
        return {each["metadata"]["name"]: each["status"].get("podIP", "") for each in kept}

    def logging(self, text: str) -> list[str]:
        """Return the pods, past and present, whose logs have a text."""
        paths = self.kubernetes.directory.glob("shop-*.log")
        return [path.stem for path in paths if text in path.read_text()]

    def expect(self, pool: str) -> None:
        """Wait until three pods are ready and serve with this setting."""

        def is_served() -> bool:
            ready = [ip for name, ip in self.pods().items() if self.kubernetes.is_ready(name)]
            return list(map(_pool_at, ready)) == [pool] * 3

        eventually(f"all pods serve {pool}", is_served, poll_seconds=1)


def _pool_at(address: str) -> str | None:
    try:
        with closing(HTTPConnection(address, 8080, timeout=5)) as connection:
            connection.request("GET", "/health")
            with connection.getresponse() as response:
                return response.read().decode()
    except OSError:
        return None


@pytest.fixture
def shop(kubernetes: Kubernetes) -> Shop:
    return Shop(kubernetes)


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
