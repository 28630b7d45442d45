"""Passes open connections on to another process of the same node, with what was heard on them.

Each connection is one message on a pair of sockets that keep messages apart, and its file goes with
it. What was heard and does not fit goes as a file in memory.
"""

from __future__ import annotations

import array
import marshal
import os
import socket
from contextlib import suppress
from typing import TYPE_CHECKING, Any, NamedTuple

from gevent.lock import BoundedSemaphore
from gevent.socket import wait_write

if TYPE_CHECKING:
    from anchor.api.net.connections import Connection

_INLINE_BYTES = 32 << 10
_MESSAGE_BYTES = 64 << 10
_FILES_MAX = 2
_FILE_NUMBERS = array.array("i")


class Passed(NamedTuple):
    """A connection, and what is known of it.

    ``heard``: None if nobody has listened to it yet.
    ``relay``: the number of the one that encrypts it, in the front process; 0 if nobody does.
    ``stays``: whoever passed it on could not serve it again.
    """

    sock: socket.socket
    heard: bytes | None
    address: Any
    user: str
    served: int
    relay: int
    stays: bool


class Passage:
    """One end of the way that connections take."""

    def __init__(self, sock: socket.socket) -> None:
        self._socket = sock
        self._turn = BoundedSemaphore()  # two cannot wait for one socket

    def give(
        self,
        sock: socket.socket,
        connection: Connection,
        heard: bytes,
        relay: int = 0,
        *,
        stays: bool = False,
    ) -> None:
        """Pass a connection on, which talks over this socket; raises OSError if nobody is there.

        The caller closes the socket, as it is somebody else's now.
        """
        files = [sock.fileno()]
        is_large = len(heard) > _INLINE_BYTES
        if is_large:
            files.append(_file_with(heard))
        inline = None if is_large else heard
        facts = connection.address, connection.user, connection.served, relay, stays
        try:
            with self._turn:
                while not self._send((*facts, inline, is_large), files):
                    wait_write(self._socket.fileno())
        finally:
            for file in files[1:]:
                os.close(file)

    def offer(self, connection: Connection, heard: bytes | None) -> bool:
        """Do what ``give`` does, unless that would wait or is much; False if nothing was passed on.

        ``heard``: None if nobody has listened to it.
        """
        if self._turn.locked() or (heard is not None and len(heard) > _INLINE_BYTES):
            return False
        facts = connection.address, connection.user, connection.served, 0, False, heard, False
        return self._send(facts, [connection.sock.fileno()])

    def _send(self, message: tuple[Any, ...], files: list[int]) -> bool:
        try:
            send_files(self._socket, message, files)
        except BlockingIOError:  # the other side has too much to do
            return False
        return True

    def take(self) -> Passed | None:
        """Wait for the next one; None once the other side is gone."""
        message, files = receive_files(self._socket)
        while message and not files:  # this process can have no more: that one is lost
            message, files = receive_files(self._socket)
        if not message:
            return None
        address, user, served, relay, stays, heard, is_large = message
        if is_large:
            if len(files) < _FILES_MAX:
                os.close(files[0])
                return self.take()
            with os.fdopen(files[1], "rb") as file:
                file.seek(0)
                heard = file.read()
        sock = socket.socket(fileno=files[0])
        return Passed(sock, heard, address, user, served, relay, stays)

    def close(self) -> None:
        """Pass nothing on any more."""
        self._socket.close()


def _file_with(content: bytes) -> int:
    file = os.memfd_create("heard", os.MFD_CLOEXEC)
    with os.fdopen(os.dup(file), "wb") as writer:
        writer.write(content)
    return file


def send_files(sock: socket.socket, message: tuple[Any, ...], files: list[int]) -> None:
    """Send plain values, and open files; raises BlockingIOError if there is no room for them."""
    ancillary = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", files))]
    sock.sendmsg([marshal.dumps(message)], ancillary, socket.MSG_DONTWAIT)


def receive_files(sock: socket.socket) -> tuple[tuple[Any, ...], list[int]]:
    """Receive both; nothing if the other side is gone."""
    room = socket.CMSG_SPACE(_FILES_MAX * _FILE_NUMBERS.itemsize)
    payload = b""
    ancillary: list[tuple[int, int, bytes]] = []
    with suppress(ConnectionError):
        payload, ancillary, *_ = sock.recvmsg(_MESSAGE_BYTES, room, socket.MSG_CMSG_CLOEXEC)
    numbers = array.array("i")
    for level, kind, content in ancillary:
        if (level, kind) == (socket.SOL_SOCKET, socket.SCM_RIGHTS):
            numbers.frombytes(content)
    return marshal.loads(payload) if payload else (), list(numbers)  # noqa: S302 - our own
