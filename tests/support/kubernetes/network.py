"""The pod network: a network namespace and an address per pod, plus Services.

This process's network namespace plays the Kubernetes node. Services work as
with kube-proxy: each new connection goes to a random endpoint, and is reset if there is none.
Established connections are not moved.
"""

from __future__ import annotations

import itertools
import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from tests.support.programs.nftables import nft

BRIDGE = "cni0"
NODE_ADDRESS = "10.244.0.1"  # also the DNS server's address
PODS = "10.244.{}.{}"
PODS_RANGE = 16
SERVICES_NETWORK = "10.96.0.0/12"
NAMESPACES = Path("/run/netns")


class ServiceRoute(NamedTuple):
    """A Service port and its endpoints as ``(address, port)``."""

    address: str
    port: int
    pods: tuple[tuple[str, int], ...]

    def __str__(self) -> str:
        """Return the nftables rule. A reject rule belongs in a different chain than DNAT."""
        to = f"ip daddr {self.address} tcp dport {self.port}"
        if not self.pods:
            return f"{to} reject with tcp reset"
        numbered = ", ".join(f"{n} : {host} . {port}" for n, (host, port) in enumerate(self.pods))
        return f"{to} dnat to numgen random mod {len(self.pods)} map {{ {numbered} }}"


class Network:
    """Attaches pods to a bridge and routes Services."""

    def __init__(self) -> None:
        """Set up the node's bridge and routes."""
        NAMESPACES.mkdir(parents=True, exist_ok=True)
        _run("mount", "-t", "tmpfs", "tmpfs", NAMESPACES)  # hide the namespaces from the host
        Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        _ip(
            "link set lo up",
            f"link add {BRIDGE} address 02:00:00:00:00:01 type bridge",  # or it follows its ports
            f"address add {NODE_ADDRESS}/{PODS_RANGE} dev {BRIDGE}",
            f"link set {BRIDGE} up",
            f"route add {SERVICES_NETWORK} dev {BRIDGE}",
        )
        self._pod_addresses = (
            PODS.format(*divmod(number, 256)) for number in itertools.count(2) if number % 256
        )
        self._links: dict[str, str] = {}

    def attach(self, pod: str) -> str:
        """Create a pod's network namespace and return its address, which is never reused."""
        address = next(self._pod_addresses)
        link = self._links[pod] = "veth" + "-".join(address.split(".")[2:])
        _run("ip", "netns", "add", pod)
        _ip(
            f"link add {link} type veth peer name eth0 netns {pod}",
            f"link set {link} master {BRIDGE} up",
        )
        _ip(
            "link set lo up",
            f"address add {address}/{PODS_RANGE} dev eth0",
            "link set eth0 up",
            f"route add default via {NODE_ADDRESS}",
            namespace=pod,
        )
        return address

    def disconnect(self, pod: str) -> None:
        """Take the pod's link down, so that peers do not even see its connections close."""
        _ip(f"link set {self._links[pod]} down")

    def reconnect(self, pod: str) -> None:
        """Bring the pod's link up."""
        _ip(f"link set {self._links[pod]} up")

    def detach(self, pod: str) -> None:
        """Delete the pod's network namespace. Its processes must have exited."""
        _ip(f"link delete {self._links.pop(pod)}")
        _run("ip", "netns", "delete", pod)

    def set_routes(self, routes: Iterable[ServiceRoute], allowed: str = "") -> None:
        """Atomically replace all Service routes.

        ``allowed`` holds the rules for pod-to-pod traffic (see :mod:`.services`).
        """
        routes = list(routes)
        to_pods, refused = (
            "\n".join(str(route) for route in routes if bool(route.pods) is has_pods)
            for has_pods in (True, False)
        )
        rules = f"""
            table bridge policies
            delete table bridge policies
            table bridge policies {{
                chain between_pods {{
                    type filter hook forward priority 0;
                    {allowed}
                }}
            }}
            table ip services
            delete table ip services
            table ip services {{
                chain to_pods {{ {to_pods}
                }}
                chain refused {{ {refused}
                }}
                chain from_pods {{ type nat hook prerouting priority dstnat; jump to_pods; }}
                chain from_node {{ type nat hook output priority -100; jump to_pods; }}
                chain node_refused {{ type filter hook output priority 0; jump refused; }}
                chain pods_refused {{ type filter hook forward priority 0; jump refused; }}
                chain back {{
                    type nat hook postrouting priority srcnat; ct status dnat masquerade;
                }}
            }}
            """
        nft(rules)


def _ip(*commands: str, namespace: str | None = None) -> None:
    """Run several ``ip`` commands in one process."""
    where = ("-n", namespace) if namespace else ()
    _run("ip", *where, "-batch", "-", stdin="\n".join(commands))


def _run(*command: str | Path, stdin: str = "") -> None:
    result = subprocess.run(
        command,
        input=stdin,
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == 0, (
        f"{' '.join(map(str, command))}: {result.stderr.strip()}\n{stdin}"
    )
