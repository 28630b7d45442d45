"""Hands open connections to another process of the node, with the bytes already read from them.

Each connection is one message on a SOCK_SEQPACKET socket pair, with its file descriptor attached.
Bytes that do not fit into the message travel in a memfd.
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
    """A connection that another process has handed over.

    ``received`` is None if that process has not read from it. ``relay`` is the number of the
    frontend's TLS relay, or 0 if there is none. ``pinned`` means that it must not be handed back.
    """

    sock: socket.socket
    heard: bytes | None
    address: Any
    user: str
    served: int
    relay: int
    stays: bool


class Passage:
    """One end of the socket pair that carries connections."""

    def __init__(self, sock: socket.socket) -> None:
        self._socket = sock
        self._turn = BoundedSemaphore()  # only one greenlet can wait for a socket

    def give(
        self,
        sock: socket.socket,
        connection: Connection,
        heard: bytes,
        relay: int = 0,
        *,
        stays: bool = False,
    ) -> None:
        """Hand a connection over as ``sock``, which the caller then closes.

        Raises OSError if the other process has exited.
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
        """Like ``give``, but return False instead of blocking or sending many bytes.

        ``received`` is None if nothing has been read from the connection yet.
        """
        if self._turn.locked() or (heard is not None and len(heard) > _INLINE_BYTES):
            return False
        facts = connection.address, connection.user, connection.served, 0, False, heard, False
        return self._send(facts, [connection.sock.fileno()])

    def _send(self, message: tuple[Any, ...], files: list[int]) -> bool:
        try:
            send_files(self._socket, message, files)
        except BlockingIOError:  # the other process is busy
            return False
        return True

    def take(self) -> Passed | None:
        """Wait for the next connection; return None once the other process has exited."""
        message, files = receive_files(self._socket)
        while message and not files:  # out of file descriptors: that connection is lost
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
        """Close the socket."""
        self._socket.close()


def _file_with(content: bytes) -> int:
    file = os.memfd_create("received", os.MFD_CLOEXEC)
    with os.fdopen(os.dup(file), "wb") as writer:
        writer.write(content)
    return file


def send_files(sock: socket.socket, message: tuple[Any, ...], files: list[int]) -> None:
    """Send a message with file descriptors. Raises BlockingIOError if the socket is full."""
    ancillary = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", files))]
    sock.sendmsg([marshal.dumps(message)], ancillary, socket.MSG_DONTWAIT)


def receive_files(sock: socket.socket) -> tuple[tuple[Any, ...], list[int]]:
    """Receive a message with file descriptors. Both are empty if the peer has exited."""
    room = socket.CMSG_SPACE(_FILES_MAX * _FILE_NUMBERS.itemsize)
    payload = b""
    ancillary: list[tuple[int, int, bytes]] = []
    with suppress(ConnectionError):
        payload, ancillary, *_ = sock.recvmsg(_MESSAGE_BYTES, room, socket.MSG_CMSG_CLOEXEC)
    numbers = array.array("i")
    for level, kind, content in ancillary:
        if (level, kind) == (socket.SOL_SOCKET, socket.SCM_RIGHTS):
            numbers.frombytes(content)
    return marshal.loads(payload) if payload else (), list(numbers)  # noqa: S302 - trusted peer
