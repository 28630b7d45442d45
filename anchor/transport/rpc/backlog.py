"""The bytes that wait for a socket, kept without copying the large parts."""

from __future__ import annotations

from collections import deque
from itertools import islice
from typing import TYPE_CHECKING

from gevent.monkey import get_original

if TYPE_CHECKING:
    import socket
    from collections.abc import Iterable

NativeSocket: type[socket.socket] = get_original("socket", "socket")
_MAX_PARTS_PER_CALL = 256  # below every system's IOV_MAX
_MIN_PART_BYTES = 2 << 10  # tiny parts, kept separately, would take many times their size


class Backlog:
    """A queue of buffers. ``size_bytes`` is their total size."""

    __slots__ = ("_parts", "size_bytes")

    def __init__(self) -> None:
        self._parts: deque[bytes | memoryview] = deque()
        self.size_bytes = 0

    def __len__(self) -> int:
        return self.size_bytes

    def extend(self, parts: Iterable[bytes | memoryview]) -> None:
        """Append buffers, which must not change afterwards."""
        queued = self._parts
        for part in parts:
            self.size_bytes += len(part)
            if queued and len(queued[-1]) + len(part) < _MIN_PART_BYTES:
                queued[-1] = b"".join((queued[-1], part))
            else:
                queued.append(part)

    def send_to(self, sock: socket.socket) -> int:
        """Send and remove what the socket accepts, and return its size. Raises OSError.

        Only a native socket gathers several buffers. A TLS stream gets the first.
        """
        parts = self._parts
        try:
            if isinstance(sock, NativeSocket):
                sent = sock.sendmsg(islice(parts, _MAX_PARTS_PER_CALL))
            else:
                sent = sock.send(parts[0])
        except BlockingIOError:
            return 0
        self.size_bytes -= sent
        left_bytes = sent
        while parts and len(parts[0]) <= left_bytes:
            left_bytes -= len(parts.popleft())
        if left_bytes:
            parts[0] = memoryview(parts[0])[left_bytes:]
        return sent
