"""An established TLS connection with the interface of a non-blocking socket.

It keeps three properties of a socket, so that callers need no special cases:

1. **Readiness is accurate.** The kernel reports only the bytes that it still holds. ``recv``
   therefore returns everything that it has decrypted, even if that is up to one record (16 KiB)
   more than was requested, so that no data stays here unnoticed.
2. **Bytes that ``send`` reports have been sent.** A record cannot be partly withdrawn. If the
   kernel does not accept all of it, the rest is buffered and ``send`` reports one byte less. The
   caller then calls again with at least that byte, which is skipped.
3. **A clean close is distinguishable from a broken connection.** A clean close sends
   ``close_notify``. A reset (a close with ``SO_LINGER`` 0) does not.

The handshake happens earlier, in :mod:`anchor.security.handshakes`.
"""

from __future__ import annotations

import errno
import os
import socket
import ssl
import struct
from contextlib import suppress
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable

    # Receive ciphertext, feed it to OpenSSL (returns its length), read plaintext; the input buffer.
    _Hearing = tuple[
        Callable[[int], bytes], Callable[[bytes], int], Callable[[int], bytes], ssl.MemoryBIO
    ]

RECORD_BYTES = 16 << 10  # RFC 8446 §5.1: the maximum plaintext of a record
_TOGETHER_BYTES = 64 << 10  # the most that is encrypted before sending
_RESETS = struct.Struct("ii").pack(1, 0)  # struct linger


def _nothing(_size: int) -> bytes:
    return b""


class TlsStream:
    """Encrypts and decrypts the data on a non-blocking socket.

    ``recv`` and ``send`` start with the common case, a single record.
    """

    __slots__ = (
        "_heard_all", "_hearing", "_incoming", "_kept_back", "_outgoing", "_resets",
        "_said_all", "_saying", "_session", "_socket", "_unsent",
        "family", "fileno", "getpeername", "getsockname", "getsockopt", "proto", "type",
    )  # fmt: skip

    def __init__(
        self,
        sock: socket.socket,
        session: ssl.SSLObject,
        incoming: ssl.MemoryBIO,
        outgoing: ssl.MemoryBIO,
    ) -> None:
        self._socket = sock
        self._session = session
        self._incoming = incoming
        self._outgoing = outgoing
        # Bound one by one, because ``__getattr__`` would slow down every attribute lookup.
        self.family, self.type, self.proto = sock.family, sock.type, sock.proto
        self.fileno, self.getsockopt = sock.fileno, sock.getsockopt
        self.getsockname, self.getpeername = sock.getsockname, sock.getpeername
        # Hot path: unpacking a tuple is faster than separate lookups, and using the object inside
        # SSLObject saves a call.
        inner = getattr(session, "_sslobj", session)
        self._hearing: _Hearing = sock.recv, incoming.write, inner.read, incoming
        self._saying = inner.write, outgoing.read, sock.send
        self._unsent: bytes | memoryview = b""  # ciphertext
        self._kept_back = False  # one byte is encrypted but not yet reported as sent
        self._heard_all = self._said_all = False  # close_notify received, sent
        self._resets = False

    # ----------------------------------------------------------------- receiving

    def recv(self, size: int, _flags: int = 0) -> bytes:
        """Return all available data, or b"" at the end; raises BlockingIOError if there is none."""
        receive, feed, read, incoming = self._hearing
        room = feed(receive(size))  # an upper bound: plaintext is shorter than its record
        try:
            heard = read(room)
        except ssl.SSLWantReadError:
            heard = b""
        except ssl.SSLError:
            self._flush()  # send the alert
            raise
        if heard and len(heard) < room and not incoming.pending:
            return heard  # the next ``send`` flushes any key update
        return self._hear_on(heard, room)

    def _hear_on(self, heard: bytes, received: int) -> bytes:
        """Finish a ``recv`` that did not consist of exactly one record."""
        if not received or self._heard_all:
            return b""
        if self._said_all:
            return b"?"
        heard += self.heard()
        if not (heard or self._heard_all):
            raise BlockingIOError(errno.EWOULDBLOCK, os.strerror(errno.EWOULDBLOCK))
        return heard

    def _pass_over(self) -> None:
        """Discard further input instead of decrypting it, after either side's ``close_notify``.

        Bytes after the peer's ``close_notify`` are not authenticated. After our own, nothing can be
        decrypted, and the caller only reads to wait for the end.
        """
        receive, *_, incoming = self._hearing
        self._hearing = receive, len, _nothing, incoming

    def heard(self) -> bytes:
        """Return the plaintext of all complete records that have been received."""
        read = self._session.read
        heard = b""
        try:
            heard = piece = read(RECORD_BYTES)
            while piece and self._incoming.pending:
                piece = read(RECORD_BYTES)
                heard += piece
            if not piece:  # close_notify; the TCP connection may still be open
                self._heard_all = True
                self._pass_over()
                with suppress(OSError):
                    self._socket.shutdown(socket.SHUT_RD)
        except ssl.SSLWantReadError:
            pass
        finally:
            if self._outgoing.pending:  # a key update (RFC 8446 §4.6.3) or an alert
                self._flush()
        return heard

    # ----------------------------------------------------------------- sending

    def send(self, payload: bytes | bytearray | memoryview, _flags: int = 0) -> int:
        """Send as much as the kernel accepts; raises BlockingIOError if that is nothing."""
        size = len(payload)
        if not 0 < size <= _TOGETHER_BYTES or self._unsent or self._kept_back:
            return self._send_in_pieces(memoryview(payload))
        write, take, send = self._saying
        write(payload)
        encrypted = take()
        try:
            sent = send(encrypted)
        except BlockingIOError:
            sent = 0
        if sent == len(encrypted):
            return size
        self._unsent = memoryview(encrypted)[sent:]
        self._kept_back = True
        return size - 1

    def _send_in_pieces(self, payload: memoryview) -> int:
        if self._unsent and not self._flush():
            raise BlockingIOError(errno.EWOULDBLOCK, os.strerror(errno.EWOULDBLOCK))
        size = len(payload)
        taken = 1 if self._kept_back and size else 0
        self._kept_back = False
        while taken < size:
            taken += self._session.write(payload[taken : taken + _TOGETHER_BYTES])
            if not self._flush():
                self._kept_back = True
                return taken - 1
        return taken

    def _flush(self) -> bool:
        """Send the buffered ciphertext; return whether the kernel accepted all of it."""
        encrypted = self._outgoing.read()
        if self._unsent:
            encrypted = b"".join((self._unsent, encrypted))
        try:
            sent = self._socket.send(encrypted)
        except BlockingIOError:
            sent = 0
        if sent == len(encrypted):
            self._unsent = b""
            return True
        self._unsent = memoryview(encrypted)[sent:]
        return False

    # ----------------------------------------------------------------- closing

    def setsockopt(self, level: int, option: int, value: Any) -> None:  # noqa: ANN401 - as in socket.setsockopt
        self._socket.setsockopt(level, option, value)
        if (level, option) == (socket.SOL_SOCKET, socket.SO_LINGER):
            self._resets = value == _RESETS

    def shutdown(self, how: int) -> None:
        """Shut down one direction or both."""
        if how != socket.SHUT_RD:
            self._say_goodbye()
        self._socket.shutdown(how)

    def close(self) -> None:
        self._say_goodbye()
        self._socket.close()

    def _say_goodbye(self) -> None:
        """Send ``close_notify``, unless data is still unsent or the connection will be reset."""
        if self._said_all or self._resets or self._unsent:
            return
        self._said_all = True
        self._pass_over()
        with suppress(OSError):  # it would wait for the peer's close_notify
            self._session.unwrap()
        with suppress(OSError):
            self._flush()
