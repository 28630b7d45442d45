"""Messages between two processes of a node: plain values, as ``marshal`` writes them.

Both run the same program, so nothing has to be understood by another version. What is said in one
turn of the hub leaves together.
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
_READ = 1  # of the loop's events


class Channel:
    """One end of a connected pair of stream sockets."""

    def __init__(self, sock: socket.socket) -> None:
        self._socket = sock
        self._raw: socket.socket = getattr(sock, "_sock", sock)  # gevent's would wait
        self._unsent: list[bytes] = []
        self._is_sending = False  # what the other side did not take at once

    def say(self, message: tuple[Any, ...]) -> None:
        """Send a message soon. Never waits; if the other side is gone, ``listen`` ends."""
        payload = marshal.dumps(message)
        if not self._unsent and not self._is_sending:
            get_hub().loop.run_callback(self.flush)
        self._unsent += _SIZE.pack(len(payload)), payload

    def flush(self) -> None:
        """Send what there is."""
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
            return  # and nothing more is sent
        self._is_sending = False
        self.flush()

    def listen(self, hear: Callable[..., None]) -> None:
        """Call ``hear`` with each message, until the other side is gone."""
        buffer, wanted = bytearray(), _SIZE.size
        readable = get_hub().loop.io(self._socket.fileno(), _READ)
        try:
            while received := self._receive(readable):
                buffer += received
                if len(buffer) >= wanted:
                    wanted = self._take_messages(buffer, hear)
        finally:
            readable.close()

    def _receive(self, readable: Any) -> bytes:  # noqa: ANN401 - gevent's loop has no types
        """Wait for more; nothing if the other side is gone.

        To try first, as a socket does, costs a system call and an exception for nothing.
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
    def _take_messages(buffer: bytearray, hear: Callable[..., None]) -> int:
        """Hear all that are complete; give how many bytes there have to be for the next."""
        at, end = 0, len(buffer)
        wanted = _SIZE.size
        with memoryview(buffer) as view:
            while end - at >= _SIZE.size:
                (size,) = _SIZE.unpack_from(view, at)
                begins = at + _SIZE.size
                if end - begins < size:
                    wanted = _SIZE.size + size
                    break
                message = marshal.loads(view[begins : begins + size])  # noqa: S302 - our own
                at = begins + size
                hear(*message)
        del buffer[:at]
        return wanted

    def close(self) -> None:
        """Say no more."""
        self._socket.close()
