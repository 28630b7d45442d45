"""Translates network policies into nftables rules for pod-to-pod connections.

As in most clusters, the node and its probes can reach every pod.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping

    from tests.kubernetes.pods import Pod
    from tests.kubernetes.volumes import Manifest


class Opening(NamedTuple):
    """A pod's port and the addresses that may connect to it."""

    address: str
    port: int
    sources: tuple[str, ...] | None  # None allows every source


def openings_of(
    policies: Iterable[Manifest], select: Callable[[Mapping[str, str]], list[Pod]]
) -> dict[str, list[Opening]]:
    """Return the allowed ports by pod address. Pods without a policy are unrestricted."""
    found: dict[str, list[Opening]] = {}
    for policy in policies:
        for pod in select(policy["spec"]["podSelector"].get("matchLabels", {})):
            openings = found.setdefault(pod.address, [])
            for rule in policy["spec"].get("ingress", ()):
                openings += _openings(rule, pod, select)
    return found


def _openings(
    rule: Manifest, pod: Pod, select: Callable[[Mapping[str, str]], list[Pod]]
) -> Iterator[Opening]:
    sources = None
    if "from" in rule:
        selected = (select(source["podSelector"]["matchLabels"]) for source in rule["from"])
        sources = tuple(sorted({each.address for pods in selected for each in pods}))
    for port in rule["ports"]:
        yield Opening(pod.address, pod.containers[0].port(port["port"]), sources)


def rules_of(openings: Mapping[str, list[Opening]]) -> str:
    """Return nftables rules, which filter only the SYN packet of a connection."""
    lines = []
    for address, allowed in openings.items():
        to = f"ip daddr {address} tcp flags & (syn | ack) == syn"
        for opening in allowed:
            of = "" if opening.sources is None else f"ip saddr {{ {', '.join(opening.sources)} }} "
            if opening.sources != ():
                lines.append(f"{of}{to} tcp dport {opening.port} accept")
        lines.append(f"{to} drop")
    return "\n".join(lines)
