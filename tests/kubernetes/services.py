"""Derives DNS records, routes and packet filters from Services and NetworkPolicies."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator

from tests.kubernetes.lifecycle import port_number
from tests.kubernetes.pods import Pod
from tests.kubernetes.rendering import Manifest
from tests.support.kubernetes.dns import DOMAIN
from tests.support.kubernetes.network import ServiceRoute


def records_of(services: list[Manifest], slices: list[Manifest]) -> dict[str, list[str]]:
    """Return the addresses of each name, as CoreDNS would."""
    records = defaultdict(list)
    for service in services:
        name = "{name}.{namespace}.svc.".format_map(service["metadata"]) + DOMAIN
        if service["spec"]["clusterIP"] != "None":
            records[name] = [service["spec"]["clusterIP"]]
            continue
        for endpoint, _ in _ready_endpoints(service, slices):
            records[name] += endpoint["addresses"]
            if "hostname" in endpoint:
                records[f"{endpoint['hostname']}.{name}"] += endpoint["addresses"]
    return records


def routes_of(services: list[Manifest], slices: list[Manifest]) -> Iterator[ServiceRoute]:
    """Yield the routes that kube-proxy would install."""
    for service in services:
        if (address := service["spec"]["clusterIP"]) != "None":
            for port in service["spec"]["ports"]:
                targets = tuple(
                    (endpoint["addresses"][0], ports[port.get("name", "")])
                    for endpoint, ports in _ready_endpoints(service, slices)
                )
                yield ServiceRoute(address, port["port"], targets)


def _ready_endpoints(
    service: Manifest, slices: list[Manifest]
) -> Iterator[tuple[Manifest, dict[str, int]]]:
    selector = {"matchLabels": {"kubernetes.io/service-name": service["metadata"]["name"]}}
    for each in slices:
        for endpoint in each.get("endpoints") or ():
            if _selects(service, selector, each) and endpoint["conditions"]["ready"]:
                yield endpoint, {port["name"]: port["port"] for port in each["ports"]}


def filters_of(policies: list[Manifest], pods: Collection[Pod]) -> str:
    """Return nftables rules for the first packet of a connection between pods."""

    def select(policy: Manifest, parent: Manifest) -> list[Pod]:
        return [pod for pod in pods if _selects(policy, parent["podSelector"], pod.manifest)]

    accepted, dropped = [], []
    for policy in policies:
        for pod in select(policy, policy["spec"]):
            target = f"ip daddr {pod.address} tcp flags & (syn | ack) == syn"
            dropped.append(f"{target} drop")
            for rule in policy["spec"]["ingress"]:
                peers = [peer for each in rule.get("from", ()) for peer in select(policy, each)]
                sources = [peer.address for peer in peers] if "from" in rule else ["0.0.0.0/0"]
                for port in rule["ports"]:
                    number = port_number(pod.manifest["spec"]["containers"][0], port["port"])
                    accepted += [
                        f"ip saddr {s} {target} tcp dport {number} accept" for s in sources
                    ]
    return "\n".join(accepted + dropped)


def _selects(owner: Manifest, selector: Manifest, item: Manifest) -> bool:
    labels = item["metadata"].get("labels", {})
    is_local = owner["metadata"]["namespace"] == item["metadata"]["namespace"]
    return bool(is_local and selector.get("matchLabels", {}).items() <= labels.items())
