"""Terminates TLS in a frontend for a connection that the main process serves.

The main process gets one end of a socket pair and treats it as the client. If it hands that end
back, the frontend continues with the bytes that the main process has not processed.
"""

from __future__ import annotations

import socket
from contextlib import suppress
from typing import TYPE_CHECKING

import gevent

from anchor.api.net.connection import NEVER
from anchor.api.net.grpc_socket import enable_tcp_keepalive

if TYPE_CHECKING:
    from anchor.api.ipc.fd_passing import HandoffSocket
    from anchor.api.net.connection import Connection

_CHUNK_BYTES = 64 << 10


class Relays:
    """The open relays of one frontend."""

    def __init__(self, handoff_socket: HandoffSocket) -> None:
        self._handoff_socket = handoff_socket
        self._last_number = 0
        self._open: dict[int, Relay] = {}

    def serve(self, connection: Connection, received: bytes, *, pinned: bool) -> bytes | None:
        """Relay a connection. Return the unprocessed bytes if it is handed back, otherwise None."""
        near, far = socket.socketpair()
        self._last_number += 1
        number = self._last_number
        relay = self._open[number] = Relay(connection, near)
        try:
            self._handoff_socket.send(far, connection, received, number, pinned=pinned)
            far.close()
            return relay.run()
        finally:
            del self._open[number]
            near.close()
            far.close()

    def handed_back(self, number: int, sock: socket.socket, received: bytes) -> None:
        """End a relay whose socket the main process has handed back with its unprocessed bytes."""
        relay = self._open.get(number)
        if relay is None:
            sock.close()
        else:
            relay.end(sock, received)


class Relay:
    """Copies data between a TLS client and the main process."""

    def __init__(self, connection: Connection, near: socket.socket) -> None:
        self._connection = connection
        self._near = near
        self._is_sending = False  # to the main process
        self._unprocessed: list[bytes] | None = None  # what the main process has not processed
        self._later: list[bytes] = []  # what the client sent after the hand-back

    def run(self) -> bytes | None:
        """Copy in both directions until the main process closes its end or hands it back."""
        connection = self._connection
        connection.deadline = NEVER  # the main process enforces the timeouts
        enable_tcp_keepalive(connection.sock)
        reader = gevent.spawn(self._copy_from_client)
        try:
            while response := self._near.recv(_CHUNK_BYTES):
                connection.sock.sendall(response)
        finally:
            reader.kill()
        if self._unprocessed is None:
            connection.sending = True  # the client may still be reading its last response
            return None
        return b"".join((*self._unprocessed, *self._later))

    def _copy_from_client(self) -> None:
        with suppress(OSError):
            while received := self._connection.sock.recv(_CHUNK_BYTES):
                if self._unprocessed is not None:
                    self._later.append(received)
                    return
                self._is_sending = True
                try:
                    self._near.sendall(received)
                finally:
                    self._is_sending = False
        with suppress(OSError):
            self._near.shutdown(socket.SHUT_WR)

    def end(self, far: socket.socket, received: bytes) -> None:
        """Take the main process's end back, and collect the bytes that are still unread in it."""
        self._unprocessed = unprocessed = [received]
        far.setblocking(False)
        with far:
            while True:
                try:
                    chunk = far.recv(_CHUNK_BYTES)
                except BlockingIOError:
                    if not self._is_sending:
                        return
                    gevent.sleep(0)
                    continue
                if not chunk:
                    return
                unprocessed.append(chunk)
