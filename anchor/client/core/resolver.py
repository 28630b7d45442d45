"""Where a host is: its addresses, and the first of them that accepts a connection."""

from __future__ import annotations

import ipaddress
import socket
import threading
import time
from typing import TYPE_CHECKING, Any, TypeAlias

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

Address: TypeAlias = tuple[socket.AddressFamily, socket.SocketKind, int, str, Any]
"""As ``socket.getaddrinfo`` has it."""

Found: TypeAlias = "Sequence[Address] | Exception"


def look_up(host: str, port: int, tell: Callable[[Found], None]) -> threading.Thread | None:
    """Find the addresses of a host and ``tell`` them, or why there are none.

    The system's own call cannot be given a deadline, nor be interrupted: it is left to a thread,
    unless the host is an address already.
    """

    def find() -> None:
        found: Found
        try:
            found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
        except Exception as error:  # noqa: BLE001 - it is raised where it is waited for
            found = error
        tell(found)

    if _is_address(host):
        find()
        return None
    looking = threading.Thread(target=find, daemon=True)
    looking.start()
    return looking


def _is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


async def first_to_accept(
    found: Found,
    deadline: float,
    connect: Callable[[socket.socket, Any, float], Awaitable[None]],
) -> socket.socket:
    """Connect to the first address that accepts; each has its share of the time.

    Raises OSError, UnicodeError.
    """
    if isinstance(found, Exception):
        raise found
    addresses = list(found)
    while True:
        family, kind, protocol, _, address = addresses.pop(0)
        sock = socket.socket(family, kind, protocol)
        try:
            share = (deadline - time.monotonic()) / (len(addresses) + 1)
            await connect(sock, address, max(share, 0.001))
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        except BaseException as error:
            sock.close()
            if not addresses or not isinstance(error, OSError):
                raise
        else:
            return sock
