"""A cache for what is parsed from clients' input, whose entries differ widely in size."""

from __future__ import annotations

_ENTRY_BYTES = 500  # for the objects around an entry's strings
_MIN_ENTRIES = 32


class BoundedCache[K, V](dict[K, V]):
    """A dict that is emptied when it is full, so that a hit costs no bookkeeping."""

    __slots__ = ("_max_bytes", "_used_bytes")

    def __init__(self, max_bytes: int) -> None:
        self._max_bytes, self._used_bytes = max_bytes, 0

    def add(self, key: K, value: V, size_bytes: int) -> V:
        """Return the value, and keep it unless its strings would displace too many others."""
        size_bytes += _ENTRY_BYTES
        if size_bytes * _MIN_ENTRIES <= self._max_bytes:
            if self._used_bytes + size_bytes > self._max_bytes:
                self.clear()
                self._used_bytes = 0
            self._used_bytes += size_bytes
            self[key] = value
        return value
