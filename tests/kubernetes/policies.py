"""Translates network policies into nftables rules for pod-to-pod connections.

As in most clusters, the node and its probes can reach every pod.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping

    from tests.kubernetes.pods import Pod
    from tests.kubernetes.volumes import Manifest


class AllowedPort(NamedTuple):
    """A pod's port and the addresses that may connect to it."""

    address: str
    port: int
    sources: tuple[str, ...] | None  # None allows every source


def allowed_ports_of(
    policies: Iterable[Manifest], select: Callable[[Mapping[str, str]], list[Pod]]
) -> dict[str, list[AllowedPort]]:
    """Return the allowed ports by pod address. Pods without a policy are unrestricted."""
    found: dict[str, list[AllowedPort]] = {}
    for policy in policies:
        for pod in select(policy["spec"]["podSelector"].get("matchLabels", {})):
            ports = found.setdefault(pod.address, [])
            for rule in policy["spec"].get("ingress", ()):
                ports += _allowed_ports(rule, pod, select)
    return found


def _allowed_ports(
    rule: Manifest, pod: Pod, select: Callable[[Mapping[str, str]], list[Pod]]
) -> Iterator[AllowedPort]:
    sources = None
    if "from" in rule:
        selected = (select(source["podSelector"]["matchLabels"]) for source in rule["from"])
        sources = tuple(sorted({each.address for pods in selected for each in pods}))
    for port in rule["ports"]:
        yield AllowedPort(pod.address, pod.containers[0].port(port["port"]), sources)


def rules_of(ports: Mapping[str, list[AllowedPort]]) -> str:
    """Return nftables rules, which filter only the SYN packet of a connection."""
    lines = []
    for address, allowed in ports.items():
        to = f"ip daddr {address} tcp flags & (syn | ack) == syn"
        for entry in allowed:
            of = "" if entry.sources is None else f"ip saddr {{ {', '.join(entry.sources)} }} "
            if entry.sources != ():
                lines.append(f"{of}{to} tcp dport {entry.port} accept")
        lines.append(f"{to} drop")
    return "\n".join(lines)
