"""The kubelet's startup, liveness and readiness probes."""

from __future__ import annotations

import http.client
import socket
import ssl
from contextlib import closing
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

if TYPE_CHECKING:
    import threading
    from collections.abc import Iterator


class ProbeTarget(Protocol):
    """What a probe needs from a container."""

    @property
    def address(self) -> str:
        """The pod's IP address."""

    def port(self, name: str | int) -> int:
        """Resolve a port name or number to a number."""

    def execute(self, command: list[str], seconds: float) -> int:
        """Run a command in the container and return its exit code."""


class Probe(NamedTuple):
    """A probe from a manifest. Omitted fields take the Kubernetes defaults."""

    spec: dict[str, Any]

    def timeouts(self, name: str, default: float) -> float:
        """Return the field ``<name>Seconds``."""
        return float(self.spec.get(f"{name}Seconds", default))

    def results(self, container: ProbeTarget, ended: threading.Event) -> Iterator[bool]:
        """Probe until ``ended`` is set, yielding each result that reaches its threshold."""
        needed = {
            True: self.spec.get("successThreshold", 1),
            False: self.spec.get("failureThreshold", 3),
        }
        last, in_a_row = None, 0
        pause_seconds = self.timeouts("initialDelay", 0)
        while not ended.wait(pause_seconds):
            result = self.run(container)
            in_a_row = in_a_row + 1 if result is last else 1
            last = result
            if in_a_row >= needed[result]:
                yield result
            pause_seconds = self.timeouts("period", 10)

    def run(self, container: ProbeTarget) -> bool:
        """Probe once and return whether it succeeded."""
        seconds = self.timeouts("timeout", 1)
        if command := self.spec.get("exec"):
            return container.execute(command["command"], seconds) == 0
        try:
            if target := self.spec.get("httpGet"):
                return _get(container, target, seconds)
            port = container.port(self.spec["tcpSocket"]["port"])
            socket.create_connection((container.address, port), seconds).close()
        except (OSError, http.client.HTTPException):
            return False
        return True


def _get(container: ProbeTarget, target: dict[str, Any], seconds: float) -> bool:
    """Send a GET as the kubelet does: accept any certificate and follow no redirect."""
    host, port = target.get("host", container.address), container.port(target["port"])
    connection = http.client.HTTPConnection(host, port, timeout=seconds)
    if target.get("scheme", "HTTP") == "HTTPS":
        unverified = ssl._create_unverified_context()  # noqa: S323 - so does the kubelet
        connection = http.client.HTTPSConnection(host, port, timeout=seconds, context=unverified)
    headers = {"User-Agent": "kube-probe/1.34", "Accept": "*/*", "Connection": "close"}
    headers |= {header["name"]: header["value"] for header in target.get("httpHeaders", ())}
    with closing(connection):
        connection.request("GET", target.get("path", "/"), headers=headers)
        return 200 <= connection.getresponse().status < 400
