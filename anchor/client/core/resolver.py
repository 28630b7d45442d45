"""Resolves a host name, and connects to the first of its addresses that accepts."""

from __future__ import annotations

import ipaddress
import socket
import threading
from typing import TYPE_CHECKING, Any, TypeAlias

from anchor.client.clock import clock

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

Address: TypeAlias = tuple[socket.AddressFamily, socket.SocketKind, int, str, Any]
"""An entry of ``socket.getaddrinfo``."""

Resolution: TypeAlias = "Sequence[Address] | Exception"


def resolve_host(
    host: str, port: int, callback: Callable[[Resolution], None]
) -> threading.Thread | None:
    """Resolve a host and call ``callback`` with its addresses or the exception.

    ``getaddrinfo`` has no timeout and cannot be interrupted, so it runs in a thread, which is
    returned. An IP address is resolved synchronously.
    """

    def resolve() -> None:
        resolution: Resolution
        try:
            resolution = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
        except Exception as error:  # noqa: BLE001 - re-raised by the caller
            resolution = error
        callback(resolution)

    if _is_address(host):
        resolve()
        return None
    thread = threading.Thread(target=resolve, daemon=True)
    thread.start()
    return thread


def _is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


async def connect_to_first(
    resolution: Resolution,
    deadline: float,
    connect: Callable[[socket.socket, Any, float], Awaitable[None]],
) -> socket.socket:
    """Connect to the first address that accepts, splitting the remaining time among them.

    Raises OSError or UnicodeError.
    """
    if isinstance(resolution, Exception):
        raise resolution
    addresses = list(resolution)
    while True:
        family, kind, protocol, _, address = addresses.pop(0)
        sock = socket.socket(family, kind, protocol)
        try:
            timeout = (deadline - clock()) / (len(addresses) + 1)
            await connect(sock, address, max(timeout, 0.001))
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        except BaseException as error:
            sock.close()
            if not addresses or not isinstance(error, OSError):
                raise
        else:
            return sock
