"""Terminates TLS in a frontend for a connection that the main process serves.

The main process gets one end of a socket pair and treats it as the client. If it hands that end
back, the frontend continues with the bytes that the main process has not processed.
"""

from __future__ import annotations

import socket
from contextlib import suppress
from typing import TYPE_CHECKING

import gevent

from anchor.api.net.connections import NEVER
from anchor.api.net.grpc_socket import notice_its_end

if TYPE_CHECKING:
    from anchor.api.ipc.fd_passing import Passage
    from anchor.api.net.connections import Connection

_PIECE_BYTES = 64 << 10


class Relays:
    """The open relays of one frontend."""

    def __init__(self, passage: Passage) -> None:
        self._passage = passage
        self._last_number = 0
        self._open: dict[int, Relay] = {}

    def serve(self, connection: Connection, heard: bytes, *, stays: bool) -> bytes | None:
        """Relay a connection. Return the unprocessed bytes if it is handed back, otherwise None."""
        near, far = socket.socketpair()
        self._last_number += 1
        number = self._last_number
        relay = self._open[number] = Relay(connection, near)
        try:
            self._passage.give(far, connection, heard, number, stays=stays)
            far.close()
            return relay.run()
        finally:
            del self._open[number]
            near.close()
            far.close()

    def given_back(self, number: int, sock: socket.socket, heard: bytes) -> None:
        """End a relay whose socket the main process has handed back with its unprocessed bytes."""
        relay = self._open.get(number)
        if relay is None:
            sock.close()
        else:
            relay.end(sock, heard)


class Relay:
    """Copies data between a TLS client and the main process."""

    def __init__(self, connection: Connection, near: socket.socket) -> None:
        self._connection = connection
        self._near = near
        self._is_sending = False  # to the main process
        self._left: list[bytes] | None = None  # what the main process has not processed
        self._later: list[bytes] = []  # what the client sent after the hand-back

    def run(self) -> bytes | None:
        """Copy in both directions until the main process closes its end or hands it back."""
        connection = self._connection
        connection.deadline = NEVER  # the main process enforces the timeouts
        notice_its_end(connection.sock)
        listening = gevent.spawn(self._listen)
        try:
            while said := self._near.recv(_PIECE_BYTES):
                connection.sock.sendall(said)
        finally:
            listening.kill()
        if self._left is None:
            connection.sending = True  # the client may still be reading its last response
            return None
        return b"".join((*self._left, *self._later))

    def _listen(self) -> None:
        with suppress(OSError):
            while heard := self._connection.sock.recv(_PIECE_BYTES):
                if self._left is not None:
                    self._later.append(heard)
                    return
                self._is_sending = True
                try:
                    self._near.sendall(heard)
                finally:
                    self._is_sending = False
        with suppress(OSError):
            self._near.shutdown(socket.SHUT_WR)

    def end(self, far: socket.socket, heard: bytes) -> None:
        """Take the main process's end back, and collect the bytes that are still unread in it."""
        self._left = left = [heard]
        far.setblocking(False)
        with far:
            while True:
                try:
                    piece = far.recv(_PIECE_BYTES)
                except BlockingIOError:
                    if not self._is_sending:
                        return
                    gevent.sleep(0)
                    continue
                if not piece:
                    return
                left.append(piece)
