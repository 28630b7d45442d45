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


class Probed(Protocol):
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

    asked: dict[str, Any]

    def seconds(self, name: str, default: float) -> float:
        """Return the field ``<name>Seconds``."""
        return float(self.asked.get(f"{name}Seconds", default))

    def verdicts(self, container: Probed, ended: threading.Event) -> Iterator[bool]:
        """Probe until ``ended`` is set, yielding each result that reaches its threshold."""
        needed = {
            True: self.asked.get("successThreshold", 1),
            False: self.asked.get("failureThreshold", 3),
        }
        last, in_a_row = None, 0
        pause_seconds = self.seconds("initialDelay", 0)
        while not ended.wait(pause_seconds):
            answer = self.ask(container)
            in_a_row = in_a_row + 1 if answer is last else 1
            last = answer
            if in_a_row >= needed[answer]:
                yield answer
            pause_seconds = self.seconds("period", 10)

    def ask(self, container: Probed) -> bool:
        """Probe once and return whether it succeeded."""
        seconds = self.seconds("timeout", 1)
        if command := self.asked.get("exec"):
            return container.execute(command["command"], seconds) == 0
        try:
            if where := self.asked.get("httpGet"):
                return _get(container, where, seconds)
            port = container.port(self.asked["tcpSocket"]["port"])
            socket.create_connection((container.address, port), seconds).close()
        except (OSError, http.client.HTTPException):
            return False
        return True


def _get(container: Probed, where: dict[str, Any], seconds: float) -> bool:
    """Send a GET as the kubelet does: accept any certificate and follow no redirect."""
    host, port = where.get("host", container.address), container.port(where["port"])
    connection = http.client.HTTPConnection(host, port, timeout=seconds)
    if where.get("scheme", "HTTP") == "HTTPS":
        anybody = ssl._create_unverified_context()  # noqa: S323 - so does the kubelet
        connection = http.client.HTTPSConnection(host, port, timeout=seconds, context=anybody)
    headers = {"User-Agent": "kube-probe/1.34", "Accept": "*/*", "Connection": "close"}
    headers |= {header["name"]: header["value"] for header in where.get("httpHeaders", ())}
    with closing(connection):
        connection.request("GET", where.get("path", "/"), headers=headers)
        return 200 <= connection.getresponse().status < 400
