"""Imitates names with IPv6 addresses, and a kernel that was booted with ``ipv6.disable=1``."""

from __future__ import annotations

import errno
import os
import socket
from collections.abc import Iterable
from typing import Any


def address_infos(hosts: Iterable[str], port: int) -> list[Any]:
    """Return the result of ``getaddrinfo`` for a name with these IP addresses."""
    families = {host: socket.AF_INET6 if ":" in host else socket.AF_INET for host in hosts}
    return [(family, socket.SOCK_STREAM, 6, "", (host, port)) for host, family in families.items()]


def without_ipv6(socket_class: Any) -> type:
    """Return a subclass that cannot create IPv6 sockets."""

    class Ipv4Socket(socket_class):
        def __init__(self, family: int = -1, *arguments: Any, **options: Any) -> None:
            if family == socket.AF_INET6:
                raise OSError(errno.EAFNOSUPPORT, os.strerror(errno.EAFNOSUPPORT))
            super().__init__(family, *arguments, **options)

    return Ipv4Socket
