"""What the reader of the manual's pages on pods does and sees. ``shop.py`` is the application."""

from __future__ import annotations

import shlex
from contextlib import closing
from http.client import HTTPConnection
from typing import TYPE_CHECKING

from tests.kubernetes.recipes import BLOCKS
from tests.kubernetes.steps import paste
from tests.support.waiting import eventually

if TYPE_CHECKING:
    from tests.kubernetes.cluster import Kubernetes


class Shop:
    """Runs the pages' commands in a namespace that has the chart."""

    def __init__(self, kubernetes: Kubernetes) -> None:
        self.kubernetes = kubernetes

    def run(self, commands: str) -> str:
        """Run commands. A real ``kubectl exec -i`` also lets the container open its input."""
        enter = shlex.join(self.kubernetes.exec_prefix("anchor-0"))
        kubectl = f"""kubectl() {{
            case "$*" in
                "exec -i anchor-0 -- "*) shift 4; chmod 666 /dev/stdin; {enter} "$@";;
                *) command kubectl "$@";;
            esac
        }}"""
        lines = "set -e", f"cd {self.kubernetes.directory}", kubectl, BLOCKS["functions"], commands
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

    def expect(self, pool: str, count: int = 3) -> None:
        """Wait until this many pods are ready and serve with this setting."""

        def is_served() -> bool:
            ready = [ip for name, ip in self.pods().items() if self.kubernetes.is_ready(name)]
            return list(map(_pool_at, ready)) == [pool] * count

        eventually(f"all pods serve {pool}", is_served, poll_seconds=1)


def _pool_at(address: str) -> str | None:
    try:
        with closing(HTTPConnection(address, 8080, timeout=5)) as connection:
            connection.request("GET", "/health")
            with connection.getresponse() as response:
                return response.read().decode()
    except OSError:
        return None
