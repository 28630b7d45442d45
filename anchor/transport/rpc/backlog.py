"""The bytes that wait for a socket, kept without copying the large parts."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

_MIN_PART_BYTES = 2 << 10  # tiny parts, kept separately, would take many times their size


class Backlog:
    """A queue of buffers. ``size_bytes`` is their total size."""

    __slots__ = ("parts", "size_bytes")

    def __init__(self) -> None:
        self.parts: deque[bytes | memoryview] = deque()
        self.size_bytes = 0

    def __len__(self) -> int:
        return self.size_bytes

    def extend(self, parts: Iterable[bytes | memoryview]) -> None:
        """Append buffers, which must not change afterwards."""
        queued = self.parts
        for part in parts:
            self.size_bytes += len(part)
            if queued and len(queued[-1]) + len(part) < _MIN_PART_BYTES:
                queued[-1] = b"".join((queued[-1], part))
            else:
                queued.append(part)

    def remove(self, size_bytes: int) -> None:
        """Remove this many bytes from the start."""
        parts = self.parts
        self.size_bytes -= size_bytes
        while parts and len(parts[0]) <= size_bytes:
            size_bytes -= len(parts.popleft())
        if size_bytes:
            parts[0] = memoryview(parts[0])[size_bytes:]
