"""Warnings about listen and advertised addresses, based only on local information."""

from __future__ import annotations

import ipaddress
from typing import TYPE_CHECKING

from anchor.settings import is_wildcard, split_address
from anchor.system.listening import is_loopback

if TYPE_CHECKING:
    from anchor.settings import Settings


def is_link_local(host: str) -> bool:
    """Return whether a host is a link-local address or has an IPv6 zone, which is machine-local."""
    try:
        return "%" in host or ipaddress.ip_address(host).is_link_local
    except ValueError:
        return False


def is_own_address(address: str, host: str, port: int) -> bool:
    """Return whether ``address`` is a loopback spelling of the listen address ``host:port``."""
    other_host, other_port = split_address(address)
    if other_port != port:
        return False
    ours, theirs = _loopbacks(host), _loopbacks(other_host)
    return bool(ours & theirs) or (is_wildcard(host) and bool(theirs))


def _loopbacks(host: str) -> set[str]:
    """Return the loopback addresses that a host stands for; empty for any other host."""
    if not is_loopback(host):
        return set()
    try:
        return {str(ipaddress.ip_address(host))}
    except ValueError:
        return {"127.0.0.1", "::1"}


def advertise_warning(address: str, settings: Settings) -> str:
    """Return a warning if other machines may not reach the advertised ``address``, otherwise "".

    Loopback is correct for a cluster on one machine, so it causes a warning only if the node
    listens on another interface or has remote peers.
    """
    host, _ = split_address(address)
    if is_link_local(host):
        return f"{host} is link-local and may be unreachable for peers; use a routable address"
    related_hosts = (settings.host, *(split_address(peer)[0] for peer in settings.peers))
    if not is_loopback(host) or all(map(is_loopback, related_hosts)):
        return ""
    advice = "--host and --advertise" if is_loopback(settings.host) else "a routable address"
    return (
        f"other machines cannot reach this node at {address}; specify {advice}, "
        "unless all nodes run on this machine"
    )


def listen_warning(bound_host: str, settings: Settings) -> str:
    """Return a warning if the node listens on loopback but advertises another address.

    This checks the bound address rather than ``--host``, because a machine's own name often
    resolves to 127.0.1.1 (Debian's default /etc/hosts).
    """
    if not is_loopback(bound_host) or is_loopback(split_address(settings.address)[0]):
        return ""
    return (
        f"this node advertises {settings.address} but listens on {bound_host}, which other "
        "machines cannot reach; use --host 0.0.0.0, unless a proxy forwards the traffic"
    )
