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
    from anchor.api.net.connection import Connection

_INLINE_BYTES = 32 << 10
_MESSAGE_BYTES = 64 << 10
_MAX_FILES = 2
_FILE_NUMBERS = array.array("i")


class Handoff(NamedTuple):
    """A connection that another process has handed over.

    ``received`` is None if that process has not read from it. ``relay`` is the number of the
    frontend's TLS relay, or 0 if there is none. ``pinned`` means that it must not be handed back.
    """

    sock: socket.socket
    received: bytes | None
    address: Any
    user: str
    served: int
    relay: int
    pinned: bool


class HandoffSocket:
    """One end of the socket pair that carries connections."""

    def __init__(self, sock: socket.socket) -> None:
        self._socket = sock
        self._send_lock = BoundedSemaphore()  # only one greenlet can wait for a socket

    def send(
        self,
        sock: socket.socket,
        connection: Connection,
        received: bytes,
        relay: int = 0,
        *,
        pinned: bool = False,
    ) -> None:
        """Hand a connection over as ``sock``, which the caller then closes.

        Raises OSError if the other process has exited.
        """
        files = [sock.fileno()]
        is_large = len(received) > _INLINE_BYTES
        if is_large:
            files.append(_memfd_with(received))
        inline = None if is_large else received
        fields = connection.address, connection.user, connection.request_count, relay, pinned
        try:
            with self._send_lock:
                while not self._send((*fields, inline, is_large), files):
                    wait_write(self._socket.fileno())
        finally:
            for file in files[1:]:
                os.close(file)

    def offer(self, connection: Connection, received: bytes | None) -> bool:
        """Like ``give``, but return False instead of blocking or sending many bytes.

        ``received`` is None if nothing has been read from the connection yet.
        """
        if self._send_lock.locked() or (received is not None and len(received) > _INLINE_BYTES):
            return False
        fields = (
            connection.address,
            connection.user,
            connection.request_count,
            0,
            False,
            received,
            False,
        )
        return self._send(fields, [connection.sock.fileno()])

    def _send(self, message: tuple[Any, ...], files: list[int]) -> bool:
        try:
            send_files(self._socket, message, files)
        except BlockingIOError:  # the other process is busy
            return False
        return True

    def receive(self) -> Handoff | None:
        """Wait for the next connection; return None once the other process has exited."""
        message, files = receive_files(self._socket)
        while message and not files:  # out of file descriptors: that connection is lost
            message, files = receive_files(self._socket)
        if not message:
            return None
        address, user, served, relay, pinned, received, is_large = message
        if is_large:
            if len(files) < _MAX_FILES:
                os.close(files[0])
                return self.receive()
            with os.fdopen(files[1], "rb") as file:
                file.seek(0)
                received = file.read()
        sock = socket.socket(fileno=files[0])
        return Handoff(sock, received, address, user, served, relay, pinned)

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()


def _memfd_with(content: bytes) -> int:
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
    ancillary_bytes = socket.CMSG_SPACE(_MAX_FILES * _FILE_NUMBERS.itemsize)
    payload = b""
    ancillary: list[tuple[int, int, bytes]] = []
    with suppress(ConnectionError):
        payload, ancillary, *_ = sock.recvmsg(
            _MESSAGE_BYTES, ancillary_bytes, socket.MSG_CMSG_CLOEXEC
        )
    numbers = array.array("i")
    for level, kind, content in ancillary:
        if (level, kind) == (socket.SOL_SOCKET, socket.SCM_RIGHTS):
            numbers.frombytes(content)
    return marshal.loads(payload) if payload else (), list(numbers)  # noqa: S302 - trusted peer
