"""An established TLS connection on a non-blocking socket.

The connection keeps three properties of a socket, so that callers need no special cases:

1. **Readiness is accurate.** The kernel reports only the bytes that it still holds. ``recv``
   therefore returns everything that it has decrypted, even if that is up to one record (16 KiB)
   more than was requested, so that no data stays here unnoticed.
2. **Bytes that ``send`` reports have been sent.** A record cannot be partly withdrawn. If the
   kernel does not accept all of it, the rest is buffered and ``send`` reports one byte less. The
   caller then calls again with at least that byte, which is skipped.
3. **A clean close is distinguishable from a broken connection.** A clean close sends
   ``close_notify``. A reset (a close with ``SO_LINGER`` 0) does not.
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

if TYPE_CHECKING:
    # Receive ciphertext, feed it to OpenSSL (returns its length), read plaintext; the input buffer.
    _ReceiveCalls = tuple[
        Callable[[int], bytes], Callable[[bytes], int], Callable[[int], bytes], ssl.MemoryBIO
    ]

RECORD_BYTES = 16 << 10  # RFC 8446 §5.1: the maximum plaintext of a record
_ENCRYPT_BYTES = 64 << 10  # the most that is encrypted before sending
_LINGER_RESET = struct.Struct("ii").pack(1, 0)  # struct linger


def _read_nothing(_size: int) -> bytes:
    return b""


class TlsStream:
    """Encrypts and decrypts the data on a non-blocking socket.

    ``recv`` and ``send`` start with the common case, a single record.
    """

    __slots__ = (
        "_byte_withheld",
        "_incoming",
        "_outgoing",
        "_receive_calls",
        "_received_close",
        "_reset_on_close",
        "_send_calls",
        "_sent_close",
        "_session",
        "_socket",
        "_unsent",
        "family",
        "fileno",
        "getpeername",
        "getsockname",
        "getsockopt",
        "proto",
        "type",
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
        self._receive_calls: _ReceiveCalls = sock.recv, incoming.write, inner.read, incoming
        self._send_calls = inner.write, outgoing.read, sock.send
        self._unsent: bytes | memoryview = b""  # ciphertext
        self._byte_withheld = False  # one byte is encrypted but not yet reported as sent
        self._received_close = self._sent_close = False  # close_notify received, sent
        self._reset_on_close = False

    def recv(self, size: int, _flags: int = 0) -> bytes:
        """Return all available data, or b"" at the end; raises BlockingIOError if there is none."""
        receive, feed, read, incoming = self._receive_calls
        max_bytes = feed(receive(size))  # an upper bound: plaintext is shorter than its record
        try:
            plaintext = read(max_bytes)
        except ssl.SSLWantReadError:
            plaintext = b""
        except ssl.SSLError:
            self._flush()  # send the alert
            raise
        if plaintext and len(plaintext) < max_bytes and not incoming.pending:
            return plaintext  # the next ``send`` flushes any key update
        return self._finish_recv(plaintext, max_bytes)

    def _finish_recv(self, plaintext: bytes, received: int) -> bytes:
        """Finish a ``recv`` that did not consist of exactly one record."""
        if not received or self._received_close:
            return b""
        if self._sent_close:
            return b"?"
        plaintext += self.read_buffered()
        if not (plaintext or self._received_close):
            raise BlockingIOError(errno.EWOULDBLOCK, os.strerror(errno.EWOULDBLOCK))
        return plaintext

    def _stop_decrypting(self) -> None:
        """Discard further input instead of decrypting it, after either side's ``close_notify``.

        Bytes after the peer's ``close_notify`` are not authenticated. After our own, nothing can be
        decrypted, and the caller only reads to wait for the end.
        """
        receive, *_, incoming = self._receive_calls
        self._receive_calls = receive, len, _read_nothing, incoming

    def read_buffered(self) -> bytes:
        """Return the plaintext of all complete records that have been received."""
        read = self._session.read
        chunks: list[bytes] = []
        try:
            chunks.append(read(RECORD_BYTES))
            while chunks[-1] and self._incoming.pending:
                chunks.append(read(RECORD_BYTES))
            if not chunks[-1]:  # close_notify; the TCP connection may still be open
                self._received_close = True
                self._stop_decrypting()
                with suppress(OSError):
                    self._socket.shutdown(socket.SHUT_RD)
        except ssl.SSLWantReadError:
            pass
        finally:
            if self._outgoing.pending:  # a key update (RFC 8446 §4.6.3) or an alert
                self._flush()
        return b"".join(chunks)

    def send(self, payload: bytes | bytearray | memoryview, _flags: int = 0) -> int:
        """Send as much as the kernel accepts; raises BlockingIOError if that is nothing."""
        size = len(payload)
        if not 0 < size <= _ENCRYPT_BYTES or self._unsent or self._byte_withheld:
            return self._send_chunks(memoryview(payload))
        write, read_encrypted, send = self._send_calls
        write(payload)
        encrypted = read_encrypted()
        try:
            sent = send(encrypted)
        except BlockingIOError:
            sent = 0
        if sent == len(encrypted):
            return size
        self._unsent = memoryview(encrypted)[sent:]
        self._byte_withheld = True
        return size - 1

    def _send_chunks(self, payload: memoryview) -> int:
        if self._unsent and not self._flush():
            raise BlockingIOError(errno.EWOULDBLOCK, os.strerror(errno.EWOULDBLOCK))
        size = len(payload)
        accepted = 1 if self._byte_withheld and size else 0
        self._byte_withheld = False
        while accepted < size:
            accepted += self._session.write(payload[accepted : accepted + _ENCRYPT_BYTES])
            if not self._flush():
                self._byte_withheld = True
                return accepted - 1
        return accepted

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

    def setsockopt(self, level: int, option: int, value: Any) -> None:  # noqa: ANN401 - as in socket.setsockopt
        self._socket.setsockopt(level, option, value)
        if (level, option) == (socket.SOL_SOCKET, socket.SO_LINGER):
            self._reset_on_close = value == _LINGER_RESET

    def shutdown(self, how: int) -> None:
        """Shut down one direction or both."""
        if how != socket.SHUT_RD:
            self._send_close_notify()
        self._socket.shutdown(how)

    def close(self) -> None:
        self._send_close_notify()
        self._socket.close()

    def _send_close_notify(self) -> None:
        """Send ``close_notify``, unless data is still unsent or the connection will be reset."""
        if self._sent_close or self._reset_on_close or self._unsent:
            return
        self._sent_close = True
        self._stop_decrypting()
        with suppress(OSError):  # it would wait for the peer's close_notify
            self._session.unwrap()
        with suppress(OSError):
            self._flush()
