"""Decides what a new connection is served, once its first request shows which client it has.

A connection counts for its address until a certificate or a token names a user. Several clients may
share an address, behind a proxy or on loopback, so a connection that
:mod:`anchor.conventions.client_limits` rejects first becomes an *overflow connection*
(``connections.py``). It may do its TLS handshake and send one request. If that names a user who
holds little, the connection is admitted. If it is a probe, it is served, and the connection is
closed. Any other request is rejected.

A new overflow connection replaces the oldest if there are too many. Under a low limit on open
files, they and the reserve take at most a quarter of the files that the connections leave. With
``ulimit -n 1024``, that makes 512 connections, a reserve of 64, and 32 overflow connections.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from anchor.api.http.fast_parser import MAX_HEAD_BYTES
from anchor.api.net.connection import RECEIVE_BYTES, RequestTimeout
from anchor.conventions.client_limits import client_name
from anchor.security.auth_header import parse_authorization

if TYPE_CHECKING:
    from anchor.api.net.connection import Connection
    from anchor.api.net.connections import Connections
    from anchor.api.net.grpc_socket import GrpcSocket
    from anchor.security.access_policy import AccessPolicy

_FIRST_SEGMENT = re.compile(rb"(?:GET|HEAD) (/\w+)[ /?]")
_GRPC_PROBES = frozenset(("health_check", "authenticate"))  # a login precedes the first token
_AUTHORIZATION = re.compile(rb"\r\nauthorization:[ \t]*([^\r\n]*?)[ \t]*\r\n", re.IGNORECASE)
_HEAD_END = b"\r\n\r\n"


class ClientIdentifier:
    """Identifies the clients of connections."""

    def __init__(self, connections: Connections, access: AccessPolicy) -> None:
        self._connections = connections
        self._access = access

    def read_head(self, connection: Connection, received: bytes) -> bytes | None:
        """Return the start of the first request, if it matters, and identify its client.

        Returns None if the client has disconnected. Raises OSError.
        """
        if connection.is_overflow:
            received = _await_head(connection, received)
        elif self._access.is_open:
            return received
        elif not received:
            connection.sending = False
            connection.set_timeout(self._connections.limits.idle_timeout)
            if not (received := connection.recv_next()):
                return None
        field = _AUTHORIZATION.search(received, 0, MAX_HEAD_BYTES)
        is_in_head = field is not None and _HEAD_END not in received[: field.start() + 2]
        self._identify(connection, parse_authorization(field[1]) if field and is_in_head else None)
        return received

    def admits_call(self, client: GrpcSocket, token: bytes | None, name: str) -> bool:
        """Identify the client of a gRPC call, and return whether the call may be served."""
        connection = client.connection
        if not connection.is_identified:
            self._identify(connection, token)
        return not connection.is_overflow or name in _GRPC_PROBES

    def _identify(self, connection: Connection, token: bytes | None) -> None:
        if token or connection.user:
            caller = self._access.caller(token, connection.user)
            if caller.name and caller.permissions is not None:
                connection.is_identified = True
                self._connections.admit(connection, client_name(caller.name, connection.host))
                return
        if connection.is_overflow:  # others may have closed theirs meanwhile
            self._connections.admit(connection, connection.client)


def as_last_request(received: bytes, probe_paths: set[bytes]) -> bytes | None:
    """Return a probe's request with ``Connection: close``, or None for any other request."""
    path = _FIRST_SEGMENT.match(received)
    if path and path[1] in probe_paths and _HEAD_END in received:
        return received.replace(b"\r\n", b"\r\nConnection: close\r\n", 1)
    return None


def _await_head(connection: Connection, received: bytes) -> bytes:
    """Read a request head, or as much of it as arrives before the overflow connection expires."""
    connection.sending = False
    try:
        while _HEAD_END not in received and len(received) < MAX_HEAD_BYTES:
            if not (more := connection.recv(RECEIVE_BYTES)):
                break
            received += more
    except RequestTimeout:
        pass
    return received
