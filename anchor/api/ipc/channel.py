"""Messages between two processes of a node, serialized with ``marshal``.

Both processes run the same program, so the format needs no versioning. The messages of one loop
iteration are sent together.
"""

from __future__ import annotations

import marshal
import socket
import struct
from typing import TYPE_CHECKING, Any

import gevent
from gevent import get_hub

if TYPE_CHECKING:
    from collections.abc import Callable

_SIZE = struct.Struct("<I")
_RECEIVE_BYTES = 256 << 10
_READ = 1  # libev's event mask for a readable socket


class Channel:
    """One end of a connected pair of stream sockets."""

    def __init__(self, sock: socket.socket) -> None:
        self._socket = sock
        self._raw: socket.socket = getattr(sock, "_sock", sock)  # gevent's wrapper would block
        self._unsent: list[bytes] = []
        self._is_sending = False  # a greenlet sends what did not fit into the socket

    def send(self, message: tuple[Any, ...]) -> None:
        """Queue a message. Never blocks; if the peer has exited, ``listen`` returns."""
        payload = marshal.dumps(message)
        if not self._unsent and not self._is_sending:
            get_hub().loop.run_callback(self.flush)
        self._unsent += _SIZE.pack(len(payload)), payload

    def flush(self) -> None:
        """Send the queued messages."""
        if self._is_sending or not self._unsent:
            return
        payload = b"".join(self._unsent)
        self._unsent.clear()
        try:
            sent = self._raw.send(payload, socket.MSG_DONTWAIT)
        except BlockingIOError:
            sent = 0
        except OSError:
            return
        if sent < len(payload):
            self._is_sending = True
            gevent.spawn(self._send_rest, memoryview(payload)[sent:])

    def _send_rest(self, payload: memoryview) -> None:
        try:
            self._socket.sendall(payload)
        except OSError:
            return  # ``_is_sending`` stays set, so nothing more is sent
        self._is_sending = False
        self.flush()

    def listen(self, on_message: Callable[..., None]) -> None:
        """Call ``on_message`` with the fields of each message, until the peer disconnects."""
        buffer, needed = bytearray(), _SIZE.size
        readable = get_hub().loop.io(self._socket.fileno(), _READ)
        try:
            while received := self._receive(readable):
                buffer += received
                if len(buffer) >= needed:
                    needed = self._dispatch_messages(buffer, on_message)
        finally:
            readable.close()

    def _receive(self, readable: Any) -> bytes:  # noqa: ANN401 - gevent's loop has no types
        """Wait for data and return it; return b"" if the peer has disconnected.

        Trying to read before waiting, as gevent's socket does, would waste a system call.
        """
        while True:
            get_hub().wait(readable)
            try:
                return self._raw.recv(_RECEIVE_BYTES, socket.MSG_DONTWAIT)
            except BlockingIOError:
                continue
            except OSError:
                return b""

    @staticmethod
    def _dispatch_messages(buffer: bytearray, on_message: Callable[..., None]) -> int:
        """Dispatch the complete messages; return the buffer size that the next one needs."""
        offset, end = 0, len(buffer)
        needed = _SIZE.size
        with memoryview(buffer) as view:
            while end - offset >= _SIZE.size:
                (size,) = _SIZE.unpack_from(view, offset)
                start = offset + _SIZE.size
                if end - start < size:
                    needed = _SIZE.size + size
                    break
                message = marshal.loads(view[start : start + size])  # noqa: S302 - trusted peer
                offset = start + size
                on_message(*message)
        del buffer[:offset]
        return needed

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()
