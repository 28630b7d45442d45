"""Goes on with the encryption of a connection that is served by the owner.

The owner has one end of a pair of sockets, and takes it for the client. If it gives that back, the
front process goes on from there, with what the owner has not dealt with.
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
    """All of them in one front process."""

    def __init__(self, passage: Passage) -> None:
        self._passage = passage
        self._last_number = 0
        self._open: dict[int, Relay] = {}

    def serve(self, connection: Connection, heard: bytes, *, stays: bool) -> bytes | None:
        """Have the owner serve this; gives what it left to be served, or None at the end."""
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
        """Let one end: the owner has given its end back, and what it heard last."""
        relay = self._open.get(number)
        if relay is None:
            sock.close()
        else:
            relay.end(sock, heard)


class Relay:
    """Between a client, encrypted, and the owner."""

    def __init__(self, connection: Connection, near: socket.socket) -> None:
        self._connection = connection
        self._near = near
        self._is_sending = False  # to the owner
        self._left: list[bytes] | None = None  # what the owner has not dealt with
        self._later: list[bytes] = []  # what came after that

    def run(self) -> bytes | None:
        """Pass on what both say, until the owner ends it."""
        connection = self._connection
        connection.deadline = NEVER  # the owner has one
        notice_its_end(connection.sock)
        listening = gevent.spawn(self._listen)
        try:
            while said := self._near.recv(_PIECE_BYTES):
                connection.sock.sendall(said)
        finally:
            listening.kill()
        if self._left is None:
            connection.sending = True  # the last that happened was an answer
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
        """Take the other end back: what is still in it was not dealt with."""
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
