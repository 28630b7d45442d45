"""Whether others can reach a node at the address it gives, as far as that shows from here."""

from __future__ import annotations

import ipaddress
from typing import TYPE_CHECKING

from anchor.settings import is_wildcard, split_address
from anchor.system.loopback import is_loopback

if TYPE_CHECKING:
    from anchor.settings import Settings


def is_link_local(host: str) -> bool:
    """Whether a host means something on one link only; with an IPv6 zone, on one machine only."""
    try:
        return "%" in host or ipaddress.ip_address(host).is_link_local
    except ValueError:
        return False


def is_here(address: str, host: str, port: int) -> bool:
    """Whether an address on this machine is the one listened on, however it is spelt."""
    where, number = split_address(address)
    if number != port:
        return False
    ours, theirs = _loopbacks(host), _loopbacks(where)
    return bool(ours & theirs) or (is_wildcard(host) and bool(theirs))


def _loopbacks(host: str) -> set[str]:
    """Which of this machine's own addresses a host means; none if it is another's."""
    if not is_loopback(host):
        return set()
    try:
        return {str(ipaddress.ip_address(host))}
    except ValueError:
        return {"127.0.0.1", "::1"}


def doubt(address: str, settings: Settings) -> str:
    """Say why others may not reach this node at an address it gives them; nothing if they may.

    Loopback is right where all are on one machine, as in the first steps of everybody. It is
    doubted only where this node listens for others, or has peers elsewhere.
    """
    host, _ = split_address(address)
    if is_link_local(host):
        return f"{host} is link-local: other machines may not be able to dial it; give one they can"
    expected = (settings.host, *(split_address(peer)[0] for peer in settings.peers))
    if not is_loopback(host) or all(map(is_loopback, expected)):
        return ""
    advice = "--host and --advertise" if is_loopback(settings.host) else "the address others dial"
    return (
        f"no other machine can reach this node at {address}; give {advice}, "
        "unless all of them are this one"
    )


def doubt_of_listening(listens_on: str, settings: Settings) -> str:
    """Say why others may not get through to a node, though the address they are given is fine.

    A host's own name often means 127.0.1.1 on that host (Debian writes so to /etc/hosts). So it is
    the address in use that is looked at, not ``--host``.
    """
    if not is_loopback(listens_on) or is_loopback(split_address(settings.address)[0]):
        return ""
    return (
        f"others are told to dial {settings.address}, but this node listens on {listens_on}, "
        "which they cannot reach; give --host 0.0.0.0, unless something passes it on"
    )


def danger_of_listening(listens_on: str, settings: Settings) -> str:
    """Say what it means that others can reach a node that asks nobody who they are."""
    if settings.credentials is not None or is_loopback(listens_on):
        return ""
    ports = f"port {settings.http_port} or {settings.port}"
    return (
        f"open to everybody: whoever reaches {ports} can read, change and delete all data; "
        "--secure says who may do what (anchor.pyz help security)"
    )
