"""Opens and configures sockets, for clients and for peers."""

from __future__ import annotations

import ipaddress
import socket
import sys
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Collection

# A Python that was built for old kernels, as that of the standalone file, lacks this name.
_UNNAMED_OPTIONS = {"TCP_NOTSENT_LOWAT": 25} if sys.platform == "linux" else {}


def resolve(host: str, port: int) -> tuple[socket.AddressFamily, tuple[Any, ...]]:
    """Return the family and the socket address that ``listen`` binds. Raises OSError."""
    found = socket.getaddrinfo(host or None, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    # Prefer IPv4, which is what "localhost" means to most clients.
    family, *_, address = min(found, key=lambda each: each[0] != socket.AF_INET)
    return family, address


def listen(host: str, port: int, backlog: int) -> socket.socket:
    """Return a listening socket; an empty host means all interfaces. Raises OSError."""
    family, address = resolve(host, port)
    listener = socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    try:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            # Make "::" accept IPv4 too, regardless of the system default.
            listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        listener.bind(address)
        listener.listen(backlog)
    except OSError:
        listener.close()
        raise
    return listener


def enable_keepalive(sock: socket.socket, tcp_options: dict[str, int]) -> None:
    """Make a connection detect a dead host, with those options that the platform has."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in tcp_options.items():
        if option := getattr(socket, name, _UNNAMED_OPTIONS.get(name)):
            sock.setsockopt(socket.IPPROTO_TCP, option, value)


_LOCAL_NAMES = {"localhost", "localhost.localdomain", "ip6-localhost", "ip6-loopback"}


def is_loopback(host: str) -> bool:
    """Return whether a host is a loopback name or address, without a DNS lookup."""
    name = host.lower().rstrip(".")
    if name in _LOCAL_NAMES or name.endswith(".localhost"):  # RFC 6761 §6.3
        return True
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return False
    mapped = address.ipv4_mapped if isinstance(address, ipaddress.IPv6Address) else None
    return (mapped or address).is_loopback


def is_ipv6_only(hosts: Collection[str]) -> bool:
    """Return whether other machines need IPv6 for all these IP addresses.

    Loopback counts only on its own, because Debian maps a machine's own name to 127.0.1.1.
    """
    routable = [host for host in hosts if not is_loopback(host)]
    return bool(hosts) and all(":" in host for host in routable or hosts)
