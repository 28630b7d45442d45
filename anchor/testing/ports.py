"""Reserves free ports, so that parallel test processes never choose the same one.

A reservation is a socket that is bound with SO_REUSEADDR but does not listen. Linux then assigns
the port to no other socket, lets the node listen on it, and refuses connections while the node is
stopped. Other systems do not allow the second bind, so there the port is only known to be free.
"""

from __future__ import annotations

import errno
import socket
import sys

from anchor.testing.errors import ServerError


class Ports:
    """Ports that stay reserved until ``close``."""

    def __init__(self, host: str) -> None:
        self._host = host
        self._sockets: list[socket.socket] = []

    def reserve(self) -> int:
        """Return a free port."""
        try:
            reservation = _bind(self._host, 0)
        except OSError as error:
            raise ServerError(
                f"cannot listen on {self._host}: {error.strerror}. Choose another host."
            ) from None
        port: int = reservation.getsockname()[1]
        if sys.platform != "linux":
            reservation.close()
        self._sockets.append(reservation)
        return port

    def close(self) -> None:
        while self._sockets:
            self._sockets.pop().close()


def is_in_use(host: str, port: int) -> bool:
    """Return whether a process listens on the port. The server reports any other problem."""
    try:
        _bind(host, port).close()
    except OSError as error:
        return error.errno == errno.EADDRINUSE
    return False


def address_of(host: str, port: int) -> str:
    """Return ``host:port``, with brackets around an IPv6 address."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _bind(host: str, port: int) -> socket.socket:
    bound = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET)
    try:
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        bound.bind((host, port))
    except OSError:
        bound.close()
        raise
    return bound
